"""Takes one argument: migrate, commit or rollback."""
import json, os, sys

from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from sqlalchemy import Column, Integer, create_engine, text
from sqlalchemy.orm import Session, declarative_base

engine = create_engine(os.environ["DATABASE_URL"].replace("postgres:", "postgresql+psycopg2:", 1), future=True)
Base = declarative_base()


class Order(Base):
    __tablename__ = "orders"
    id = Column(Integer, primary_key=True)
    total = Column(Integer)


def include_name(name, type_, parent_names):
    return (type_, name) != ("schema", "outbox")


def planned_changes(**options):
    with engine.connect() as connection:
        return compare_metadata(MigrationContext.configure(connection, opts=options), Base.metadata)


if sys.argv[1] == "migrate":
    Base.metadata.create_all(engine)
    assert not planned_changes()
    assert "remove_table" in [change[0] for change in planned_changes(include_schemas=True)]
    assert not planned_changes(include_schemas=True, include_name=include_name)
    sys.exit()

with Session(engine) as session, session.begin():
    order = session.get(Order, 42, with_for_update=True)  # for a new order: session.add(order), and then session.flush()
    order.total += 10
    session.execute(
        text("SELECT outbox.enqueue('order', :id, 'order.changed', :payload, ordering_key => :key, headers => :headers)"),
        {"id": order.id, "payload": json.dumps({"total": order.total}), "key": f"order/{order.id}", "headers": None})
    if sys.argv[1] == "rollback":
        session.rollback()
