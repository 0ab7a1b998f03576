/* A line of ovn-controller's log. */
#include "fuzz.h"
#include "server/agent/network/ovn/ovn.h"

#include <jansson.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct arena arena;
    arena_init(&arena);
    char *line = arena_alloc(&arena, len + 1);
    memcpy(line, data, len);
    const char *entry = ovn__parse_acl_log_line(line, "acl1-", &arena);
    if (entry != NULL) {
        json_t *parsed = json_loads(entry, JSON_REJECT_DUPLICATES, NULL);
        must(json_is_string(json_object_get(parsed, "time")) && json_is_string(json_object_get(parsed, "action")));
        must(strchr(entry, '\n') == NULL && strstr(line, "name=\"acl1-") != NULL);
        json_decref(parsed);
    }
    arena_clear(&arena);
    return 0;
}
