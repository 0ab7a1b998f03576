/* Claims the custom volumes of an instance while its host attaches them. On the leader; blocks. */
#ifndef COVEY_SERVER_VOLUMES_ATTACH_H
#define COVEY_SERVER_VOLUMES_ATTACH_H

#include "covey/internal/v1/agent.pb-c.h"
#include "server/core/operations/jobs.h"

struct volume_attachment {
    struct job *volumes;
    struct job *owners; /* of the files in concurrent volumes */
};

/* For a caller that has claimed the instance, which is on `member`. Hands shared volumes over to that member; a
 * concurrent volume stays where it is, and its specification gets POOL_SOLE_USER if that applies. `within` is as in
 * struct job_request. FAILED_PRECONDITION if an instance on another member is using a volume, and with CAUSE_BUSY if a
 * volume stays busy or has changed since `spec` was read. Call volumes_attach_end() after a failure too. */
int volumes_attach_begin(const Covey__Internal__V1__InstanceSpec *spec, uint64_t member, const struct job *within,
                         struct arena *arena, struct volume_attachment *out, struct error *err);
void volumes_attach_end(struct volume_attachment *attachment);

#endif
