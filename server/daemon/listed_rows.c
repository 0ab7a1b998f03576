/* See listed_rows.h. SQLite reports a changed row by the numbers of its columns, which stay because schema steps only
 * append columns. */
#include "listed_rows.h"

#include "server/model/instances/instance_type.h"
#include "server/model/storage/storage_keys.h"
#include "server/services/instances/instance.h"
#include "server/services/phased/phased.h"

#include <stdcountof.h>
#include <string.h>

/* The column of a schema step that has not been applied yet reads as 0 or "". */
static int64_t int_at(const struct row_columns *in, int column)
{
    if (in->changed != NULL) {
        return changed_row_int(in->changed, in->side, column);
    }
    return column < sql_columns(in->selected) ? sql_int(in->selected, column) : 0;
}

static const char *text_at(const struct row_columns *in, int column)
{
    if (in->changed != NULL) {
        return changed_row_text(in->changed, in->side, column);
    }
    return column < sql_columns(in->selected) ? sql_text(in->selected, column) : "";
}

static void hide_if(bool is_hidden, struct listed_row *row)
{
    if (is_hidden) {
        row->visibility = ROW_HIDDEN;
    }
}

static void read_instance(const struct row_columns *in, struct listed_row *row)
{
    enum { TYPE = 5, POOL = 11, PHASE = 12, OPERATION = 13 };
    row->type = instance_type_name(int_at(in, TYPE));
    row->pool = int_at(in, POOL);
    if (int_at(in, PHASE) == PHASE_CREATING) {
        row->visibility = ROW_CREATING;
    } else if (int_at(in, PHASE) == PHASE_DELETING && str_empty(text_at(in, OPERATION))) {
        row->visibility = ROW_ABANDONED;
    }
}

static void read_instance_snapshot(const struct row_columns *in, struct listed_row *row)
{
    enum { OPERATION = 6 };
    hide_if(!str_empty(text_at(in, OPERATION)), row);
}

static void read_replica(const struct row_columns *in, struct listed_row *row)
{
    enum { SNAPSHOT = 2 };
    hide_if(int_at(in, SNAPSHOT) != 0, row);
}

static void read_volume(const struct row_columns *in, struct listed_row *row)
{
    enum { TYPE = 4, TERM = 10, TYPE_CUSTOM = 2 };
    hide_if(int_at(in, TYPE) != TYPE_CUSTOM || int_at(in, TERM) != 0 || str_empty(row->name), row);
}

static void read_volume_snapshot(const struct row_columns *in, struct listed_row *row)
{
    enum { OPERATION = 7 };
    hide_if(!str_empty(text_at(in, OPERATION)), row);
}

static void read_backup(const struct row_columns *in, struct listed_row *row)
{
    enum { VOLUME = 2, OPERATION = 12 };
    if (row->parent == 0) {
        row->action = "storage-volume-backup";
        row->parent_kind = listed_kind_of("storage_volumes");
        row->parent = int_at(in, VOLUME);
    }
    hide_if(!str_empty(text_at(in, OPERATION)), row);
}

static void read_image(const struct row_columns *in, struct listed_row *row)
{
    enum { TYPE = 9 };
    row->type = instance_type_name(int_at(in, TYPE));
}

static void read_pool(const struct row_columns *in, struct listed_row *row)
{
    enum { DRIVER = 2, STATE = 4 };
    row->is_remote = pool_driver_remote(text_at(in, DRIVER));
    if (int_at(in, STATE) != PHASED_CREATED) {
        row->visibility = ROW_PENDING;
    }
}

/* The row of an OVN network is complete before OVN has accepted it. */
static void read_network(const struct row_columns *in, struct listed_row *row)
{
    row->visibility = ROW_PENDING;
}

/* The identity of a certificate is listed with or without a row. */
static void read_identity(const struct row_columns *in, struct listed_row *row)
{
    hide_if(str_empty(row->name), row);
}

static const struct listed_kind kinds[] = {
    {"instances", "instance", "instances", NULL, {.member = 1, .project = 2, .name = 3}, read_instance},
    {"instances_snapshots",
     "instance-snapshot",
     "snapshots",
     "instances",
     {.parent = 1, .name = 2},
     .read = read_instance_snapshot},
    {"instances_replicas",
     "instance-replica",
     "replicas",
     "instances",
     {.parent = 1, .member = 3},
     .read = read_replica,
     .is_named_by_member = true,
     .is_replaced_quietly = true},
    {"backups", "instance-backup", "backups", "instances", {.parent = 1, .name = 5}, read_backup},
    {"storage_pools", "storage-pool", "storage-pools", NULL, {.name = 1}, read_pool},
    {"storage_volumes", "storage-volume", "volumes/custom", "storage_pools",
     .columns = {.parent = 1, .member = 2, .project = 3, .name = 5}, .read = read_volume, .is_on_target = true},
    {"storage_volumes_snapshots", "storage-volume-snapshot", "snapshots", "storage_volumes",
     .columns = {.parent = 1, .name = 2}, .read = read_volume_snapshot},
    {"images", "image", "images", NULL, {.project = 1, .name = 2}, read_image},
    {"images_aliases", "image-alias", "images/aliases", .columns = {.project = 1, .name = 2}},
    {"profiles", "profile", "profiles", .columns = {.project = 1, .name = 2}},
    {"projects", "project", "projects", .columns = {.name = 1}, .is_project = true},
    {"networks", "network", "networks", NULL, {.project = 1, .name = 2}, read_network},
    {"networks_forwards", "network-forward", "forwards", "networks", .columns = {.parent = 1, .name = 3}},
    {"networks_load_balancers", "network-load-balancer", "load-balancers", "networks",
     .columns = {.parent = 1, .name = 2}},
    {"networks_peers", "network-peer", "peers", "networks", .columns = {.parent = 1, .name = 2}},
    {"networks_acls", "network-acl", "network-acls", .columns = {.project = 1, .name = 2}},
    {"networks_zones", "network-zone", "network-zones", .columns = {.project = 1, .name = 2}},
    {"networks_zones_records", "network-zone-record", "records", "networks_zones", .columns = {.parent = 1, .name = 2}},
    {"nodes", "cluster-member", "cluster/members", .columns = {.name = 1}, .has_own_events = true},
    {"cluster_groups", "cluster-group", "cluster/groups", .columns = {.name = 1}, .event_project = "default"},
    {"certificates", "certificate", "certificates", .columns = {.name = 1}},
    {"identities", "identity", "auth/identities/oidc", NULL, {.name = 3}, read_identity},
    {"auth_groups", "auth-group", "auth/groups", .columns = {.name = 1}},
    {"identity_provider_groups", "identity-provider-group", "auth/identity-provider-groups", .columns = {.name = 1}},
    {"logins", "login", "auth/logins", .columns = {.name = 1}},
    {"warnings", "warning", "warnings", .columns = {.name = 1}},
};

const struct listed_kind *listed_kind_of(const char *table)
{
    for (size_t i = 0; i < countof(kinds); i++) {
        if (strcmp(kinds[i].table, table) == 0) {
            return &kinds[i];
        }
    }
    return NULL;
}

static int64_t reference_at(const struct row_columns *in, int column)
{
    return column != 0 ? int_at(in, column) : 0;
}

struct listed_row listed_row_read(const struct listed_kind *kind, const struct row_columns *columns)
{
    struct listed_row row = {.kind = kind,
                             .action = kind->action,
                             .name = kind->columns.name != 0 ? text_at(columns, kind->columns.name) : "",
                             .visibility = ROW_LISTED,
                             .parent_kind = kind->parent_table != NULL ? listed_kind_of(kind->parent_table) : NULL,
                             .parent = reference_at(columns, kind->columns.parent),
                             .project = reference_at(columns, kind->columns.project),
                             .member = reference_at(columns, kind->columns.member)};
    if (kind->read != NULL) {
        kind->read(columns, &row);
    }
    return row;
}

bool listed_rows_are_equal(const struct listed_row *a, const struct listed_row *b)
{
    return a->visibility == b->visibility && str_eq(a->name, b->name) && a->parent_kind == b->parent_kind &&
           a->parent == b->parent && a->project == b->project && a->member == b->member && a->pool == b->pool;
}
