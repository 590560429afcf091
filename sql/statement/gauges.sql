select '{}'::json as events, 0 as published
