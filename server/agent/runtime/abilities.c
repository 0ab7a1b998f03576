/* See abilities.h. */
#include "abilities.h"

#include "server/agent/system/host_context.h"

int runtime_discard_state(const struct host *host, const char *volume, struct error *err)
{
    for (size_t i = 0; host->runtimes[i] != NULL; i++) {
        const struct runtime_saving *saving = host->runtimes[i]->saving;
        if (saving != NULL && saving->discard(volume, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
