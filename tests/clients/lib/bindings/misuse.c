// Mistakes that only C permits. The arguments are the address and the certificate.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <twofold.h>

static tf_cluster cluster;

// Without `text`, the call must succeed.
static void expect(tf_error *error, const char *text) {
    const char *found = error ? error->message : "success", *wanted = text ? text : "success";
    if (!strstr(found, wanted)) {
        fprintf(stderr, "expected %s, got %s\n", wanted, found);
        exit(1);
    }
    tf_error_free(error);
}

static void wait_in_callback(void *called, tf_error *error, tf_result *result) {
    expect(error, NULL);
    tf_result_free(result);
    tf_cluster other;
    expect(tf_connect("127.0.0.1:1", NULL, &other), "callback must not wait");
    *(bool *)called = true;
}

int main(int count, char **arguments) {
    if (count != 3) return 2;
    tf_table table;
    tf_result *result;
    expect(tf_connect(arguments[1], NULL, NULL), "output argument is NULL");
    expect(tf_table_open(cluster, "app.numbers", NULL, 0, &table), "connection is closed");
    expect(tf_connect(arguments[1], &(tf_options){.durable = 3}, &cluster), "not a valid durability");
    expect(tf_connect(arguments[1], &(tf_options){.tls = arguments[2], .durable = TF_DURABILITY_MEMORY}, &cluster), NULL);
    expect(tf_table_open(cluster, NULL, NULL, 0, &table), "no table specified");
    expect(tf_table_open(cluster, "\xff", NULL, 0, &table), "not valid UTF-8");
    expect(tf_table_open(cluster, "app.numbers", NULL, 0, &table), NULL);
    expect(tf_table_columns(table, &result), NULL);
    if (result->count != 3 || memcmp(result->rows[0].values[0].as.string.data, "id", 2) != 0) return 1;
    tf_result_free(result);

    const tf_value key = tf_int(1), huge = tf_bytes("", (size_t)-1);
    const tf_operation get = {TF_GET, table, &key, 1, NULL, 0};
    expect(tf_run(cluster, NULL, &result), "array is NULL");
    tf_result_free(result);
    expect(tf_batch(cluster, &get, (size_t)-1, NULL), "the limit is");
    expect(tf_run(cluster, &(tf_operation){99, table, &key, 1, NULL, 0}, NULL), "not a valid kind");
    expect(tf_run(cluster, &(tf_operation){TF_GET, table, &huge, 1, NULL, 0}, NULL), "not a valid length");
    expect(tf_run((tf_cluster){table.id}, &get, NULL), "not that of a connection");
    expect(tf_transact(cluster, false, NULL, NULL), "body is NULL");

    bool called = false;
    expect(tf_batch_async(cluster, &get, 1, wait_in_callback, &called), NULL);
    expect(tf_run(cluster, &get, &result), NULL);
    tf_table_close(table);
    tf_table_close(table);
    expect(tf_run(cluster, &get, NULL), "table is closed");
    tf_close(cluster);
    tf_close(cluster);
    const bool is_intact = result->rows[0].values[0].as.integer == 1;
    tf_result_free(result);
    return !(called && is_intact);
}
