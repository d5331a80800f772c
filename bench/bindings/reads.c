// Batched reads with the C client. See compare.py for the arguments and the output.

#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <twofold.h>

static void check(const tf_error *error) {
    if (error) {
        fprintf(stderr, "%s\n", error->message);
        exit(1);
    }
}

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

int main(int count, char **arguments) {
    if (count != 5) return 2;
    const int rows = atoi(arguments[3]), batch = atoi(arguments[4]);
    char address[32];
    snprintf(address, sizeof address, "127.0.0.1:%s", arguments[2]);
    tf_cluster cluster;
    tf_table users;
    check(tf_connect(address, NULL, &cluster));
    check(tf_table_open(cluster, "bindings.users", NULL, 0, &users));
    tf_value keys[batch];
    tf_operation reads[batch];
    int64_t state = 1;
    for (double seconds; scanf("%lf", &seconds) == 1; fflush(stdout)) {
        double start = now(), done = 0;
        for (; now() - start < seconds; done += batch) {
            for (int at = 0; at < batch; at++) {
                state = state * 48271 % 2147483647;
                keys[at] = tf_int(state % rows);
                reads[at] = (tf_operation){TF_GET, users, &keys[at], 1, NULL, 0};
            }
            tf_result *result;
            check(tf_batch(cluster, reads, batch, &result));
            for (int at = 0; at < batch; at++) {
                if (!result->rows[at].values) check(tf_error_new(false, "a row is missing"));
            }
            tf_result_free(result);
        }
        printf("%f\n", done / (now() - start));
    }
}
