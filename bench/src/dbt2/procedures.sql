-- The five transactions as stored procedures. The text is the same on every server. Statements are separated by an empty line.

CREATE PROCEDURE new_order_line(w INT, d INT, order_id INT, item_id INT, supply INT, quantity INT,
                                INOUT written INT, INOUT total DECIMAL(12, 2))
BEGIN
  DECLARE price DECIMAL(5, 2);
  DECLARE item_name VARCHAR(24);
  DECLARE item_data, stock_data VARCHAR(50);
  DECLARE in_stock INT;
  DECLARE dist CHAR(24);
  DECLARE CONTINUE HANDLER FOR NOT FOUND SET price = NULL;
  SELECT i_price, i_name, i_data INTO price, item_name, item_data FROM item WHERE i_id = item_id;
  IF price IS NOT NULL THEN
    SELECT s_quantity, s_data,
           ELT(d, s_dist_01, s_dist_02, s_dist_03, s_dist_04, s_dist_05, s_dist_06, s_dist_07, s_dist_08, s_dist_09, s_dist_10)
      INTO in_stock, stock_data, dist FROM stock WHERE s_w_id = supply AND s_i_id = item_id FOR UPDATE;
    UPDATE stock SET s_quantity = in_stock - quantity + IF(in_stock >= quantity + 10, 0, 91), s_ytd = s_ytd + quantity,
                     s_order_cnt = s_order_cnt + 1, s_remote_cnt = s_remote_cnt + (supply <> w)
      WHERE s_w_id = supply AND s_i_id = item_id;
    SET written = written + 1, total = total + quantity * price;
    INSERT INTO order_line (ol_w_id, ol_d_id, ol_o_id, ol_number, ol_i_id, ol_supply_w_id, ol_quantity, ol_amount, ol_dist_info)
      VALUES (w, d, order_id, written, item_id, supply, quantity, quantity * price, dist);
  END IF;
END

CREATE PROCEDURE new_order(w INT, d INT, c INT, entered DATETIME, line_count INT, all_local INT, {line_parameters})
BEGIN
  DECLARE warehouse_tax, district_tax, discount DECIMAL(4, 4);
  DECLARE last_name VARCHAR(16);
  DECLARE credit CHAR(2);
  DECLARE order_id INT;
  DECLARE written INT DEFAULT 0;
  DECLARE total DECIMAL(12, 2) DEFAULT 0;
  START TRANSACTION;
  SELECT w_tax INTO warehouse_tax FROM warehouse WHERE w_id = w;
  SELECT c_discount, c_last, c_credit INTO discount, last_name, credit FROM customer WHERE c_w_id = w AND c_d_id = d AND c_id = c;
  SELECT d_next_o_id, d_tax INTO order_id, district_tax FROM district WHERE d_w_id = w AND d_id = d FOR UPDATE;
  UPDATE district SET d_next_o_id = d_next_o_id + 1 WHERE d_w_id = w AND d_id = d;
  INSERT INTO orders (o_w_id, o_d_id, o_id, o_c_id, o_entry_d, o_ol_cnt, o_all_local)
    VALUES (w, d, order_id, c, entered, line_count, all_local);
  INSERT INTO new_order (no_w_id, no_d_id, no_o_id) VALUES (w, d, order_id);
  {line_calls}
  IF written = line_count THEN COMMIT; ELSE ROLLBACK; END IF;
  SELECT written, order_id, last_name, credit, total * (1 - discount) * (1 + warehouse_tax + district_tax);
END

CREATE PROCEDURE find_customer(w INT, d INT, last_name VARCHAR(16), INOUT c INT)
BEGIN
  DECLARE skipped INT;
  SELECT (COUNT(*) - 1) DIV 2 INTO skipped FROM customer WHERE c_w_id = w AND c_d_id = d AND c_last = last_name;
  SELECT c_id INTO c FROM customer WHERE c_w_id = w AND c_d_id = d AND c_last = last_name ORDER BY c_first LIMIT skipped, 1;
END

CREATE PROCEDURE payment(w INT, d INT, cw INT, cd INT, c INT, last_name VARCHAR(16), amount DECIMAL(6, 2), history_id BIGINT,
                         paid DATETIME)
BEGIN
  DECLARE warehouse_name, district_name VARCHAR(10);
  DECLARE warehouse_address, district_address, customer_address VARCHAR(160);
  DECLARE credit CHAR(2);
  DECLARE balance DECIMAL(12, 2);
  DECLARE notes VARCHAR(500);
  START TRANSACTION;
  SELECT w_name, CONCAT_WS(' ', w_street_1, w_street_2, w_city, w_state, w_zip) INTO warehouse_name, warehouse_address
    FROM warehouse WHERE w_id = w;
  SELECT d_name, CONCAT_WS(' ', d_street_1, d_street_2, d_city, d_state, d_zip) INTO district_name, district_address
    FROM district WHERE d_w_id = w AND d_id = d;
  IF c IS NULL THEN CALL find_customer(cw, cd, last_name, c); END IF;
  SELECT c_credit, c_balance, c_data, CONCAT_WS(' ', c_first, c_middle, c_last, c_street_1, c_street_2, c_city, c_state, c_zip, c_phone)
    INTO credit, balance, notes, customer_address FROM customer WHERE c_w_id = cw AND c_d_id = cd AND c_id = c FOR UPDATE;
  IF credit = 'BC' THEN
    UPDATE customer SET c_balance = c_balance - amount, c_ytd_payment = c_ytd_payment + amount, c_payment_cnt = c_payment_cnt + 1,
                        c_data = LEFT(CONCAT_WS(' ', c, cd, cw, d, w, amount, notes), 500)
      WHERE c_w_id = cw AND c_d_id = cd AND c_id = c;
  ELSE
    UPDATE customer SET c_balance = c_balance - amount, c_ytd_payment = c_ytd_payment + amount, c_payment_cnt = c_payment_cnt + 1
      WHERE c_w_id = cw AND c_d_id = cd AND c_id = c;
  END IF;
  INSERT INTO history (h_w_id, h_id, h_d_id, h_c_w_id, h_c_d_id, h_c_id, h_date, h_amount, h_data)
    VALUES (w, history_id, d, cw, cd, c, paid, amount, CONCAT(warehouse_name, '    ', district_name));
  UPDATE district SET d_ytd = d_ytd + amount WHERE d_w_id = w AND d_id = d;
  UPDATE warehouse SET w_ytd = w_ytd + amount WHERE w_id = w;
  COMMIT;
  SELECT c, balance - amount, warehouse_address, district_address, customer_address;
END

CREATE PROCEDURE order_status(w INT, d INT, c INT, last_name VARCHAR(16))
BEGIN
  DECLARE balance DECIMAL(12, 2);
  DECLARE customer_name VARCHAR(40);
  DECLARE order_id, carrier INT;
  DECLARE entered DATETIME;
  IF c IS NULL THEN CALL find_customer(w, d, last_name, c); END IF;
  SELECT c_balance, CONCAT_WS(' ', c_first, c_middle, c_last) INTO balance, customer_name
    FROM customer WHERE c_w_id = w AND c_d_id = d AND c_id = c;
  SELECT o_id, o_entry_d, o_carrier_id INTO order_id, entered, carrier
    FROM orders WHERE o_w_id = w AND o_d_id = d AND o_c_id = c ORDER BY o_id DESC LIMIT 1;
  SELECT ol_i_id, ol_supply_w_id, ol_quantity, ol_amount, ol_delivery_d
    FROM order_line WHERE ol_w_id = w AND ol_d_id = d AND ol_o_id = order_id;
END

CREATE PROCEDURE delivery(w INT, carrier INT, delivered DATETIME)
BEGIN
  DECLARE d INT DEFAULT 1;
  DECLARE order_id, c INT;
  DECLARE missed INT DEFAULT 0;
  DECLARE total DECIMAL(12, 2);
  DECLARE CONTINUE HANDLER FOR NOT FOUND SET order_id = NULL;
  START TRANSACTION;
  WHILE d <= 10 DO
    SELECT no_o_id INTO order_id FROM new_order WHERE no_w_id = w AND no_d_id = d AND no_o_id > missed ORDER BY no_o_id LIMIT 1;
    IF order_id IS NULL THEN
      SET d = d + 1, missed = 0;
    ELSE
      DELETE FROM new_order WHERE no_w_id = w AND no_d_id = d AND no_o_id = order_id;
      IF ROW_COUNT() > 0 THEN
        SELECT o_c_id INTO c FROM orders WHERE o_w_id = w AND o_d_id = d AND o_id = order_id;
        UPDATE orders SET o_carrier_id = carrier WHERE o_w_id = w AND o_d_id = d AND o_id = order_id;
        SELECT SUM(ol_amount) INTO total FROM order_line WHERE ol_w_id = w AND ol_d_id = d AND ol_o_id = order_id;
        UPDATE order_line SET ol_delivery_d = delivered WHERE ol_w_id = w AND ol_d_id = d AND ol_o_id = order_id;
        UPDATE customer SET c_balance = c_balance + total, c_delivery_cnt = c_delivery_cnt + 1
          WHERE c_w_id = w AND c_d_id = d AND c_id = c;
        SET d = d + 1, missed = 0;
      ELSE
        SET missed = order_id;
      END IF;
    END IF;
  END WHILE;
  COMMIT;
  SELECT carrier;
END

CREATE PROCEDURE stock_level(w INT, d INT, orders_examined INT, threshold INT)
BEGIN
  DECLARE next_id INT;
  SELECT d_next_o_id INTO next_id FROM district WHERE d_w_id = w AND d_id = d;
  SELECT COUNT(DISTINCT s_i_id) FROM order_line JOIN stock ON s_w_id = ol_w_id AND s_i_id = ol_i_id
    WHERE ol_w_id = w AND ol_d_id = d AND ol_o_id >= next_id - orders_examined AND ol_o_id < next_id AND s_quantity < threshold;
END
