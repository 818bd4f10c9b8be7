-- Each statement can run again: a migration finds any earlier version of the schema.
CREATE TABLE IF NOT EXISTS products (name text PRIMARY KEY, price numeric NOT NULL);
INSERT INTO products VALUES ('Anchor', 120), ('Compass', 35), ('Rope', 9) ON CONFLICT DO NOTHING;
CREATE TABLE IF NOT EXISTS orders (id uuid PRIMARY KEY DEFAULT gen_random_uuid());
