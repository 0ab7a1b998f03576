/* Runs Ceph's programs for the cluster that covey has set up. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_CEPH_TOOL_H
#define COVEY_SERVER_AGENT_CEPH_TOOL_H

#include "server/agent/system/tools.h"

enum {
    CEPH_QUERY_MS = 15 * 1000,    /* for a question that a user waits for */
    CEPH_COMMAND_MS = 120 * 1000, /* for a change, which may have to outlast an election */
};

#define CEPH_WORDS(...) ((const char *const[]){__VA_ARGS__, NULL})
/* Runs `ceph`. */
#define CEPH_COMMAND(err, ...) tool__run_for(CEPH_WORDS("ceph", __VA_ARGS__), NULL, NULL, CEPH_COMMAND_MS, err)
/* Returns the JSON object that `ceph` prints, as a new reference, or NULL with an error. */
#define CEPH_QUERY(ms, err, ...) ceph_tool_json(CEPH_WORDS("ceph", "--format", "json", __VA_ARGS__), ms, err)

/* The time limits of these two leave out the time that the program needs on this host's CPUs. */
int ceph_tool_ask(const char *const argv[], struct error *err); /* waits CEPH_QUERY_MS, and discards the output */
json_t *ceph_tool_json(const char *const argv[], int64_t timeout_ms, struct error *err);
/* Returns what a program prints, without the last line break, or NULL with an error. `input` may be NULL. */
char *ceph_tool_text(const char *const argv[], const char *input, struct arena *arena, struct error *err);

#endif
