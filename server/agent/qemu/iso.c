/* See iso.h. */
#include "iso.h"

#include "server/agent/system/helper.h"
#include "server/agent/system/limits.h"

int iso__write(struct host *host, const char *directory, const char *label, const char *target, struct error *err)
{
    json_t *in = json_pack("{s:s, s:s, s:s}", "directory", directory, "label", label, "target", target);
    if (in == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Path is not UTF-8: %s", target);
    }
    return host__helper(host, "write-iso", in, HELPER_START_MS_MAX, NULL, err);
}
