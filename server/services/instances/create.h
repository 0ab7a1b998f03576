/* What the making of an instance has in files of its own. */
#ifndef COVEY_SERVER_INSTANCES_CREATE_H
#define COVEY_SERVER_INSTANCES_CREATE_H

#include "copy_source.h"
#include "instance.h"
#include "server/services/placement/candidates.h"
#include "source.h"

/* ---- create_plan.c ---- */
struct creation {
    struct arena *arena;
    const Covey__V1__CreateInstanceRequest *request;
    const char *project;
    char name[64];
    bool name_taken;
    bool clustered, admin;
    const char *default_architecture;
    struct placement_query place;
    struct scriptlet_trial trial;
    bool unsuitable;     /* the member that the scriptlet named, since then */
    bool target_blocked; /* by an upgrade */
    struct op_spec *op;  /* its member is set when it is chosen */

    /* found in the transaction */
    int64_t project_id, pool_id;
    struct image_record image;
    struct copy_source from;            /* of a copy */
    const struct backup_source *backup; /* NULL: it is not made of one */
    const char *architecture;           /* NULL = the member's */
    int64_t *profile_ids;
    size_t profile_count;
    struct spec own, expanded;
};
/* Before the transaction: what the view says of the members. */
void creation_note_members(struct creation *work);
/* In a transaction: everything that can be judged before there is a row, the place included; place.member is 0 when nobody may take it. */
int creation_judge(struct sql *sql, struct creation *work, struct error *err);
/* For op_spec.prepare, `ud` is a struct creation: judges, and makes the row. */
int creation_prepare(struct sql *sql, void *ud, const char *uuid, struct error *err);

/* ---- create_run.c ---- */
extern const struct op_kind instance_create_kind, instance_restore_kind, instance_pushed_kind;

/* ---- remote_image.c: instances of images that other servers have ---- */
int remote_image_check(const Covey__V1__InstanceSource *source, struct error *err);
/* In the operation, which may begin anew: the project has the image afterwards. *source: what names it here. *made: an earlier run has made the instance's
 * row already. */
int remote_image_bring(struct op *op, const Covey__V1__CreateInstanceRequest *request,
                       Covey__V1__InstanceSource *source, bool *made, struct error *err);

#endif
