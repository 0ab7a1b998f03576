/* What counts toward a project's disk quotas. It is read from the database alone, so no member has to answer.
 *
 * A quota always counts the sizes of disks and saved state, as LXD does. In a project with tenants it is *strict*: it
 * also counts every copy that they can cause. See docs/design/quotas.md. Inside transactions on the leader. */
#ifndef COVEY_SERVER_BASE_DISK_USAGE_H
#define COVEY_SERVER_BASE_DISK_USAGE_H

#include "settings.h"

/* A query of the IDs of the projects whose disk quotas are strict. The exclusion of a pool is no quota. */
#define STRICT_QUOTA_PROJECTS                                                                                          \
    "SELECT project_id FROM projects_config l WHERE (key = 'limits.disk'"                                              \
    " OR (key GLOB 'limits.disk.pool.*' AND value <> '0')) AND (EXISTS (SELECT 1"                                      \
    " FROM projects_config WHERE project_id = l.project_id AND key = 'restricted'"                                     \
    " AND lower(value) IN ('true', 'yes', '1', 'on'))"                                                                 \
    " OR EXISTS (SELECT 1 FROM certificates_projects WHERE project_id = l.project_id)"                                 \
    " OR EXISTS (SELECT 1 FROM auth_groups_permissions WHERE project_id = l.project_id))"

enum usage_part {
    USAGE_SIZES,
    USAGE_STATES,
    USAGE_SNAPSHOTS, /* this and the following ones count only in a strict quota */
    USAGE_REPLICAS,
    USAGE_LOST,
    USAGE_BACKUPS,
    USAGE_IMAGES,
    USAGE_PARTS,
};
struct disk_total {
    int64_t parts[USAGE_PARTS], sum;
};

/* A root disk or a custom volume, with what belongs to it. */
struct counted_disk {
    int64_t id; /* of the instance or volume */
    uint64_t member;
    const char *name, *pool;
    const char *size_text; /* as configured, or NULL */
    bool is_volume;
    bool is_left;       /* see QUOTA_LEFT */
    bool is_unfinished; /* it is being created */
    int64_t size;       /* in a strict quota, at least the size that is still in effect */
    int64_t snapshots;  /* the bytes of those that are measured */
    int64_t unmeasured; /* the number of the others, each of which counts as `size` */
    int64_t backups, states;
    int64_t replicas; /* their number */
};
struct disk_usage_list {
    bool is_strict;
    struct counted_disk *disks; /* the volumes and then the roots, each by name */
    size_t count;
    int64_t images;
};

int disk_usage_is_strict(struct sql *sql, int64_t project, bool *is_strict, struct error *err);
int disk_usage_load(struct sql *sql, int64_t project, bool is_strict, struct arena *arena, struct disk_usage_list *out,
                    struct error *err);
/* The project's own images, and those that are cached for it in the project whose images it shares. */
int disk_usage_of_images(struct sql *sql, int64_t project, int64_t *bytes, struct error *err);
/* Returns NULL if the list lacks it. */
const struct counted_disk *disk_usage_find(const struct disk_usage_list *usage, bool is_volume, int64_t id);
/* Whether the disks in this pool have replicas if they are asked for. */
bool disk_usage_replicates(struct sql *sql, const char *pool);

/* Pure. Sums saturate at INT64_MAX. */
struct disk_total disk_usage_of(const struct counted_disk *disk, bool is_strict);
struct disk_total disk_usage_total(const struct disk_usage_list *usage, const char *pool); /* NULL: all pools */
int64_t disk_usage_add(int64_t a, int64_t b);
int64_t disk_usage_number(const char *text); /* of a size or a count; 0 for NULL or an invalid one */
const char *disk_usage_part_name(enum usage_part part);

#endif
