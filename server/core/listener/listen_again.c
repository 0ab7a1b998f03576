/* Listening at a start. An address that cannot be had (moved host, network that comes later, name that does not resolve) does not stop it: the member serves
 * the others, warns, and tries again until the address is there or another one is set. */
#include "listener.h"

#include "server/core/warnings/warnings.h"
#include <stdlib.h>

enum { AGAIN_MS = 2000 };

static int open_metrics(const struct daemon *daemon, struct error *err)
{
    char *address = local_config_get(daemon->local, "core.metrics_address");
    int status = listener_set_metrics(address != NULL ? address : "", err);
    free(address);
    return status;
}

static void *keep_trying(void *ud)
{
    struct error missing;
    bool told = false;
    for (bool first = true; first || background_pause(AGAIN_MS); first = false) {
        bool was_missing = !first && missing.code != STATUS_OK;
        bool is_missing = listener_try(&missing) != STATUS_OK || open_metrics(ud, &missing) != STATUS_OK;
        if (is_missing && first) {
            log_warn("listener.missing", "error=\"%s\" text=\"trying again\"", missing.text);
        } else if (was_missing && !is_missing) {
            log_info("listener.found", "text=\"all addresses are there\"");
            told = false;
        }
        if (!told) {
            struct error err = ERROR_INIT;
            const struct warning warning = {.kind = WARNING_ADDRESS_UNAVAILABLE,
                                            .message = is_missing ? missing.text : ""};
            int status = warnings_report(ud, &warning, &err);
            told = status == STATUS_OK || status == STATUS_UNIMPLEMENTED; /* by an older leader */
        }
        if (told && !is_missing) {
            break;
        }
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
    return background_start("listeners", keep_trying, daemon) == 0
               ? STATUS_OK
               : error_set(err, STATUS_INTERNAL, "cannot start a thread");
}
