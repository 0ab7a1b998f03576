/* What the database knows about a host that is lost: whether its instances may still run, and how many of their changes
 * a copy lacks. Inside transactions; texts live in the given arena. */
#ifndef COVEY_SERVER_REPLICAS_LOST_HOST_H
#define COVEY_SERVER_REPLICAS_LOST_HOST_H

#include "server/services/backups/lost_objects.h"

/* Whether the end of a lease, or a shutdown, stops the instance. */
int lost_host_fences(struct sql *sql, const struct instance *instance, bool *fences, struct error *err);

struct sharers {
    struct sentences notes; /* one for each */
    const char *active;     /* the name of one that has not been stopped, or NULL */
    const char *unfenced;   /* the same, and no lease would stop it */
};
/* Adds the instances that lose the volume when it leaves its member, other than `except` and the `-lost` copies. */
int lost_host_add_sharers(struct sql *sql, const struct volume *volume, int64_t except, struct sharers *out,
                          struct arena *arena, struct error *err);

enum { LOSS_UNKNOWN = -1 };
/* The seconds from a copy until the member was last heard, and at least 1. LOSS_UNKNOWN for a date in the future. */
int lost_host_loss_s(struct sql *sql, uint64_t member, int64_t copy_ns, int64_t *seconds, struct error *err);
/* "about 47 s of changes"; pure. */
const char *loss_text(int64_t seconds, struct arena *arena);
/* The same for a backup. An instance that has never run has no such time; `instance` is NULL for a volume. */
const char *backup_loss_text(const struct instance *instance, int64_t seconds, struct arena *arena);

#endif
