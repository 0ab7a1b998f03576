/* See raw_lxc.h. */
#include "raw_lxc.h"

#include "server/agent/system/helper.h"
#include "server/agent/system/limits.h"

int host_check_raw_lxc(struct host *host, const char *text, struct error *err)
{
    json_t *in = str_empty(text) ? NULL : json_pack("{s:s}", "text", text);
    if (!in)
        return str_empty(text) ? STATUS_OK
                               : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid config: raw.lxc: not UTF-8");
    return host__helper(host, "check-lines", in, HELPER_QUICK_MS_MAX, NULL, err);
}
