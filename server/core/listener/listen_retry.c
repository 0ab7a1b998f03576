/* Opens the listeners at startup. An unavailable address (a moved host, a late network, a name that does not resolve)
 * does not stop the start: the member serves its other addresses, raises a warning, and retries until the address is
 * available or another one is configured. */
#include "listener.h"

#include "server/agent/system/conditions.h"
#include "server/core/base/advice.h"
#include <stdlib.h>

enum { RETRY_MS = 2000 };

static int open_metrics(const struct daemon *daemon, struct error *err)
{
    char *address = local_config_get(daemon->local, "core.metrics_address");
    int status = listener_set_metrics(address != NULL ? address : "", err);
    free(address);
    return status;
}

static void *retry_listeners(void *ud)
{
    struct error missing = ERROR_INIT;
    struct condition condition = {.kind = WARNING_ADDRESS_UNAVAILABLE, .cause = missing.text};
    for (bool first = true; first || background_pause(RETRY_MS); first = false) {
        const bool serves_api = listener_try(&missing) == STATUS_OK;
        if (serves_api && open_metrics(ud, &missing) == STATUS_OK) {
            if (!first) {
                log_info("listener.found", "text=\"all listen addresses are available\"");
            }
            condition_clear(&condition);
            break;
        }
        if (first) {
            log_warn("listener.missing", "error=\"%s\" text=\"trying again\"", missing.text);
        }
        struct arena arena;
        arena_init(&arena);
        condition.advice = serves_api ? advice_for_address("core.metrics_address", &arena) : NULL;
        condition_set(&condition);
        condition.advice = NULL;
        arena_clear(&arena);
    }
    return NULL;
}

int listener_open(struct daemon *daemon, struct error *err)
{
    char *core = local_config_get(daemon->local, "core.https_address"),
         *cluster = local_config_get(daemon->local, "cluster.https_address");
    listener_want(core != NULL ? core : "", cluster != NULL ? cluster : "");
    free(core);
    free(cluster);
    listener_try(ERROR_IGNORED);
    return background_start("listeners", retry_listeners, daemon) == 0
               ? STATUS_OK
               : error_set(err, STATUS_INTERNAL, "cannot start a thread");
}
