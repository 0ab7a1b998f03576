/* See tool.h. */
#include "tool.h"

#include "proto/core/process.h"
#include "proto/core/program.h"

enum {
    OUTPUT_BYTES_MAX = 256 << 20, /* a report takes about 6 KiB for each OSD */
    CPU_GRACE_MS = 30 * 1000,     /* `ceph` is written in Python, and takes many seconds to start on a loaded host */
};

/* The caller frees `result`, also after a failure. */
static int ask(const char *const argv[], int64_t timeout_ms, struct process_result *result, struct error *err)
{
    static const char *const env[] = {HOST_TOOLS_ENV, "LC_ALL=C", NULL};
    const struct process_limit limit = {.timeout_ms = timeout_ms, .cpu_grace_ms = CPU_GRACE_MS};
    char cause[PROGRAM_CAUSE_BYTES];
    const int status = process_run_limited(argv, env, NULL, OUTPUT_BYTES_MAX, limit, result, err);
    if (status == STATUS_DEADLINE_EXCEEDED) {
        return error_set(err, STATUS_UNAVAILABLE, "Ceph does not answer within %d s", (int)(timeout_ms / 1000));
    }
    if (status == STATUS_OK && result->exit_code != 0) {
        return error_set(err, STATUS_UNAVAILABLE, "Ceph does not answer: %s", program_cause(result->err.data, cause));
    }
    return status;
}

int ceph_tool_ask(const char *const argv[], struct error *err)
{
    struct process_result result = {0};
    const int status = ask(argv, CEPH_QUERY_MS, &result, err);
    process_result_free(&result);
    return status;
}

json_t *ceph_tool_json(const char *const argv[], int64_t timeout_ms, struct error *err)
{
    struct process_result result = {0};
    json_t *answer = NULL;
    if (ask(argv, timeout_ms, &result, err) == STATUS_OK &&
        (answer = json_loadb(result.out.data, result.out.len, 0, NULL)) == NULL) {
        error_set(err, STATUS_INTERNAL, "Ceph's answer is not valid JSON");
    }
    process_result_free(&result);
    return answer;
}

char *ceph_tool_text(const char *const argv[], const char *input, struct arena *arena, struct error *err)
{
    struct buf out = {0};
    char *text = NULL;
    if (tool__run_for(argv, input, &out, CEPH_COMMAND_MS, err) == STATUS_OK) {
        text =
            arena_strndup(arena, out.len > 0 ? out.data : "", out.len - (out.len > 0 && out.data[out.len - 1] == '\n'));
    }
    buf_free(&out);
    return text;
}
