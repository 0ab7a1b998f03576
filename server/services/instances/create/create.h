/* Creating an instance: what create.c, create_plan.c, create_run.c and the sources (source_table.h) share. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CREATE_CREATE_H
#define COVEY_SERVER_SERVICES_INSTANCES_CREATE_CREATE_H

#include "copy_source.h"
#include "covey/v1/image.pb-c.h"
#include "server/services/instances/source.h"
#include "server/services/placement/candidates.h"
#include "server/services/volumes/new_volumes.h"
#include "source_table.h"

struct creation {
    struct arena *arena;
    const Covey__V1__CreateInstanceRequest *request;
    const struct instance_source *source;
    const struct backup_source *backup;                 /* NULL unless that is the source */
    const ProtobufCMessage *stored;                     /* optional: what the operation stores instead of the request */
    const struct Covey__V1__ImportOverrides *overrides; /* optional; see import_overrides.h */
    int64_t root_bytes;                                 /* with overrides: the size of a machine's disk; 0 if unknown */
    const char *project;
    char name[64];
    bool name_taken;
    const struct caller *caller; /* NULL in an operation */
    bool clustered, admin, strict;
    const char *default_architecture;
    struct placement_query place;
    struct scriptlet_trial trial;
    bool unsuitable;  /* the member that the scriptlet chose has become unsuitable */
    bool may_refresh; /* the caller repeats the transaction after placement_refresh() if `awaits_facts` */
    bool awaits_facts;
    bool target_blocked;  /* by an upgrade */
    bool waives_affinity; /* strict rules between instances are only preferences */
    bool is_return;       /* a recovery brings back the instance itself, with all its schedules */
    int64_t former_id;    /* optional: the row ID of a deleted instance, which this one continues */
    struct op_spec *op;   /* its member is set once it is chosen */

    /* The transaction sets the rest. The source may change the defaults. */
    int64_t project_id, pool_id, created_ns;
    enum instance_type type;
    const char *architecture; /* empty: that of the member */
    const char *base_image;
    const char *protection; /* the record that belongs to the original's keys (protection_record.h), or NULL */
    char **profiles;        /* names; ignored if the source sets `profile_ids` */
    int64_t *profile_ids;   /* the request's own list overrides both */
    size_t profile_count;
    size_t snapshot_count;
    const char *left_out;         /* the note about schedules that the project forbids, or NULL */
    const struct spec *inherited; /* see struct admission */
    struct copy_source original;  /* of a copy */
    struct new_volumes volumes;   /* that the source brings; it adds them in `adjust` */
    const struct volume *awaited; /* pools and names of those that the source will add only in `fill` */
    size_t awaited_count;
    struct spec own, expanded;
};

/* ---- create_plan.c ---- */

/* Before the transaction: resolves the request's target, a member or "@GROUP". */
int creation_set_target(struct creation *work, struct error *err);
/* Before the transaction: reads the members' states from the view. */
void creation_note_members(struct creation *work);
/* For a source that has a type. Refuses a request for the other type; `what` names the source in the error. */
int creation_take_type(struct creation *work, enum instance_type type, const char *what, struct error *err);
/* Inside a transaction: admits and places the instance without writing. place.member is 0 if no member is suitable. */
int creation_plan(struct sql *sql, struct creation *work, struct error *err);
/* The first part of that: admits the settings, and finds the pool. */
int creation_admit(struct sql *sql, struct creation *work, struct error *err);
/* After creation_plan(): refuses a pool that has lost data, unless the instance continues a former one. */
int creation_check_pool(struct sql *sql, const struct creation *work, struct error *err);
/* An op_spec.prepare function whose `ud` is a struct creation: plans the instance and inserts its row. */
int creation_prepare(struct sql *sql, void *ud, const char *uuid, struct error *err);

/* ---- create_run.c ---- */

extern const struct op_kind instance_create_kind, instance_restore_kind, instance_pushed_kind;
/* The run of those operations, for a kind that stores another request. Uses its project, name, source and `start`. */
int creation_run(struct op *op, const Covey__V1__CreateInstanceRequest *request, struct error *err);
/* For a source's `fill` and `complete`, whose transfer this must be: the custom volumes that are stored with the
 * instance. `fill` finds the set empty. */
struct new_volumes *creation_volumes(const struct transfer *transfer);
/* Loads the snapshot rows that were inserted with the new instance. Blocks. */
int creation_load_snapshots(struct op *op, const struct instance *instance, struct snapshot **list, size_t *count,
                            struct error *err);
/* Inside the write that completes the instance: these rows become visible, and an upload is marked for removal. */
int creation_keep_snapshots(struct sql *sql, const struct instance *instance, struct error *err);

/* ---- image_source.c ---- */

/* Has the instance's member pull the image, unless it has it. Blocks. */
int instance_fetch_image(struct op *op, const struct instance *instance, const char *fingerprint, struct error *err);

/* Fills `out`, which borrows the texts, for an image of another server. */
void instance_image_source(const Covey__V1__InstanceSource *from, Covey__V1__ImageSource *out);

#endif
