/* An LD_PRELOAD replacement for getaddrinfo that never sends a query.
 *
 * The file $TEST_HOSTS/NAME holds "SECONDS ADDRESS": the lookup's delay and its result. The address "again" is a
 * temporary failure, and a missing file is an unknown name. $TEST_HOSTS/log records when lookups begin and end. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static FILE *open_file(const char *name, const char *mode) {
    char path[4096];
    snprintf(path, sizeof path, "%s/%s", getenv("TEST_HOSTS"), name);
    return fopen(path, mode);
}

static void record(const char *name, int change) {
    FILE *log = open_file("log", "ae");
    if (!log) return;
    fprintf(log, "%d/%s %d\n", getpid(), name, change);
    fclose(log);
}

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **result) {
    unsigned seconds;
    char address[64];
    FILE *file = open_file(name, "re");
    if (!file) return EAI_NONAME;
    int fields = fscanf(file, "%u %63s", &seconds, address);
    fclose(file);
    if (fields != 2) return EAI_AGAIN;
    record(name, 1);
    while (seconds) seconds = sleep(seconds);
    record(name, -1);
    if (!strcmp(address, "again")) return EAI_AGAIN;
    struct addrinfo numeric = {.ai_flags = AI_NUMERICHOST, .ai_socktype = hints ? hints->ai_socktype : 0};
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    return real(address, service, &numeric, result);
}
