create table if not exists orders (id text primary key, total integer not null);
create table if not exists invoices (order_id text not null, total integer not null);
