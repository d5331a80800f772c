<?php
// PHP sessions, with the handler and the settings of the command line: memcached or Redis.
require __DIR__ . '/suite.php';

test("php_sessions_$argv[1]", function () {
    for ($visit = 1; $visit <= 3; $visit++) {
        equal(true, session_start());
        equal($visit, $_SESSION['visits'] = ($_SESSION['visits'] ?? 0) + 1);
        equal(true, session_write_close());
    }
    // An unchanged session is only touched.
    equal(true, session_start() && session_write_close());
    equal(true, session_start() && session_regenerate_id(true) && session_write_close());
    equal([true, ['visits' => 3]], [session_start(), $_SESSION]);
    equal(true, session_destroy());
    equal(null, error_get_last());
});
