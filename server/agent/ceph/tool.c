/* See tool.h. */
#include "tool.h"

#include "proto/core/program.h"

enum { JSON_BYTES_MAX = 256 << 20 }; /* a report takes about 6 KiB for each OSD */

json_t *ceph_tool_json(const char *const argv[], int64_t timeout_ms, struct error *err)
{
    static const char *const env[] = {HOST_TOOLS_ENV, "LC_ALL=C", NULL};
    struct process_result result = {0};
    char cause[PROGRAM_CAUSE_BYTES];
    json_t *answer = NULL;
    const int status = process_run(argv, env, NULL, JSON_BYTES_MAX, timeout_ms, &result, err);
    if (status == STATUS_DEADLINE_EXCEEDED) {
        error_set(err, STATUS_UNAVAILABLE, "Ceph does not answer within %d s", (int)(timeout_ms / 1000));
    } else if (status == STATUS_OK && result.exit_code != 0) {
        error_set(err, STATUS_UNAVAILABLE, "Ceph does not answer: %s", program_cause(result.err.data, cause));
    } else if (status == STATUS_OK && (answer = json_loadb(result.out.data, result.out.len, 0, NULL)) == NULL) {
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
