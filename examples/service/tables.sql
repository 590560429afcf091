create table orders (number text primary key);
create table invoices (order_id text not null, total integer not null);
