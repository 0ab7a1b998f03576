/* The CPUs and machine versions of members (machine_cpu.h). The leader stores them, so that a member also
 * counts while it is offline. */
#ifndef COVEY_SERVER_PLACEMENT_MACHINE_HOSTS_H
#define COVEY_SERVER_PLACEMENT_MACHINE_HOSTS_H

#include "candidates.h"
#include "server/core/base/daemon.h"
#include "server/core/base/settings.h"
#include "server/model/machines/machine_cpu.h"

/* On the leader; blocks. Asks the members whose reports show a change. One that does not answer keeps its row,
 * and one that reports that it cannot run machines loses it. */
int machine_hosts_refresh(struct arena *arena, struct error *err);

/* ---- inside a transaction ---- */

struct machine_boot {
    uint64_t member;
    int64_t project;
    const char *group;    /* the cluster group within which it stays, or NULL */
    int64_t memory_bytes; /* 0 if it depends on the host */
    struct online_members online;
};
struct machine_common {
    struct machine_model model; /* NULL texts if unknown */
    const char *limits;         /* which members lack what of the machine's own, or NULL */
};
/* Returns what all members can run that could take the machine, also after they have come back into service. */
int machine_hosts_common(struct sql *sql, const struct machine_boot *boot, struct arena *arena,
                         struct machine_common *out, struct error *err);
/* Sets *misfit to the reason why the running or saved machine with this configuration cannot continue on the member,
 * or to NULL. */
int machine_hosts_misfit(struct sql *sql, uint64_t member, const struct settings *config, struct arena *arena,
                         const char **misfit, struct error *err);

#endif
