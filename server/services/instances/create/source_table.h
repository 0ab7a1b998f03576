/* The sources of a new instance. Each is one struct instance_source, in a file named *_source.c; creation itself
 * (create.h) knows none of them by name. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CREATE_SOURCE_TABLE_H
#define COVEY_SERVER_SERVICES_INSTANCES_CREATE_SOURCE_TABLE_H

#include "server/services/instances/instance.h"
#include "server/services/transfer/transfer.h"

struct creation;

/* Every function except `fill` may be NULL. */
struct instance_source {
    bool has_original;    /* the settings are those of another instance, so protected keys are dropped, not refused */
    bool links_snapshots; /* the member must be told the names of the snapshots afterwards */
    bool leaves_files;    /* a successful creation leaves something for copies_remove() */
    const char *trigger;  /* the templates that the first start applies, or NULL */

    /* Validates the request, before any transaction. */
    int (*check)(const Covey__V1__InstanceSource *source, struct error *err);

    /* Before the transaction that chooses a member; may block. Sets creation->place.space or, if there is no choice,
     * refuses a member without space. */
    int (*measure)(struct creation *creation, struct error *err);

    /* The transaction that plans the instance calls these in this order. */
    /* Sets the creation's defaults, which the request overrides. */
    int (*resolve)(struct sql *sql, struct creation *creation, struct error *err);
    /* Changes the settings that result, before their admission. */
    int (*adjust)(struct sql *sql, struct creation *creation, struct error *err);
    /* Adds volatile keys after the admission. */
    void (*keep_volatile)(struct sql *sql, struct creation *creation);
    /* Writes further rows for the instance `id`, which `operation` is creating. */
    int (*insert)(struct sql *sql, struct creation *creation, int64_t id, const char *operation, struct error *err);

    /* The operation calls these. All must be repeatable. */
    /* For a source that is unknown until it has been downloaded: fetches it and only then inserts the instance. */
    int (*download)(struct op *op, const Covey__V1__CreateInstanceRequest *request, struct error *err);
    /* Creates the root volume and the snapshots. The transfer has its destination, and the instance is claimed. */
    int (*fill)(struct transfer *transfer, const struct instance *instance, const Covey__V1__InstanceSource *source,
                struct error *err);
    /* Writes further rows in the transaction that completes the instance `id`. */
    int (*complete)(struct sql *sql, const struct transfer *transfer, int64_t id, struct error *err);
    /* Runs instead of `fill` when an earlier run has already created the instance. */
    void (*resume_created)(struct op *op, const struct instance *instance);
};

extern const struct instance_source source_none, source_image, source_remote_image, source_copy, source_migration,
    source_backup, source_disks;
/* The type "none" with keep_identity: an empty instance in place of an original whose data a refresh will bring. */
extern const struct instance_source source_placeholder;

/* Types that only stored requests have. */
#define SOURCE_BACKUP "backup"
#define SOURCE_DISKS "disks"

/* NULL for an unknown type. */
const struct instance_source *source_find(const Covey__V1__InstanceSource *source);
/* Validates the source of a client's request. */
int source_check(const Covey__V1__InstanceSource *source, struct error *err);
/* Returns what an operation must store of the source. A pushed migration gets new secrets, whose JSON is *metadata. */
Covey__V1__InstanceSource *source_stored(const Covey__V1__InstanceSource *source, const char **metadata,
                                         struct arena *arena);

bool source_is_migration(const Covey__V1__InstanceSource *source);
bool source_is_pushed(const Covey__V1__InstanceSource *source); /* a migration whose sender connects to this server */
bool source_has_snapshots(const Covey__V1__InstanceSource *source); /* the request does not exclude them */

#endif
