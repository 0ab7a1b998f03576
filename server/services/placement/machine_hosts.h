/* The CPUs and machine versions of members (server/model/machine_cpu.h). The leader stores them, so that a member also
 * counts while it is offline. */
#ifndef COVEY_SERVER_PLACEMENT_MACHINE_HOSTS_H
#define COVEY_SERVER_PLACEMENT_MACHINE_HOSTS_H

#include "server/core/base/daemon.h"
#include "server/core/base/settings.h"
#include "server/model/machine_cpu.h"

/* On the leader; blocks. Asks the members whose reports show a change. One that does not answer keeps its row. */
int machine_hosts_refresh(struct arena *arena, struct error *err);

/* ---- inside a transaction ---- */

/* Returns what all members can run that have the accelerator and CPU vendor of `member`. NULL texts if unknown. */
int machine_hosts_common(struct sql *sql, uint64_t member, struct arena *arena, struct machine_model *out,
                         struct error *err);
/* Sets *misfit to the reason why the running or saved machine with this configuration cannot continue on the member,
 * or to NULL. */
int machine_hosts_misfit(struct sql *sql, uint64_t member, const struct settings *config, struct arena *arena,
                         const char **misfit, struct error *err);

#endif
