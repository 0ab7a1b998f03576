/* Creates a deleted project with its profiles, and deleted networks and ACLs, from the records that a backup carries
 * (dependencies.c). It uses the API's own methods, first in a rehearsal together with the plan, so that a request which
 * is refused creates nothing. The objects stay if the operation fails later. See recover.h. */
#include "recover.h"

#include "proto/core/hint.h"
#include "proto/core/json_text.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/keys.h"
#include "server/core/base/project.h"
#include "server/core/base/rehearsal.h"
#include "server/model/networks/network_reach.h"
#include "server/model/sql_values.h"
#include "server/services/backups/earlier_project.h"
#include "server/services/networks/free_subnets.h"
#include "server/services/networks/read/nic_networks.h"
#include <stdcountof.h>
#include <string.h>

enum { CALL_MS = 5 * 60 * 1000 }; /* a network is created on every member */

struct recreation {
    struct rpc_call *call;
    struct arena *arena;
    const struct recovery *first; /* as chosen before anything was created */
    const json_t *carried;
    struct recovery noted;  /* only collects notes */
    struct settings tried;  /* the networks and ACLs that have been handled */
    struct recovery result; /* of the last plan */
};

/* ---- records and calls ---- */

/* A project without objects of its own uses the default project's. */
static const json_t *find_record(const struct recreation *in, const char *list, const char *project, const char *name)
{
    const json_t *one = NULL, *found = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(in->carried, list), i, one)
    {
        const char *owner = json_text(one, "project");
        if (str_eq(json_text(one, "name"), name) &&
            (str_eq(owner, project) || (found == NULL && str_eq(owner, default_project)))) {
            found = one;
        }
    }
    return found;
}

static bool is_first_try(struct recreation *in, const char *kind, const char *project, const char *name)
{
    const char *key = arena_printf(in->arena, "%s/%s/%s", kind, project, name);
    const bool is_first = settings_get(&in->tried, key) == NULL;
    settings_set(&in->tried, key, "yes", in->arena);
    return is_first;
}

/* Returns " KEY=VALUE" for each key of the record. */
static const char *describe_keys(const struct recreation *in, const json_t *record)
{
    struct buf text = {0};
    const json_t *value = NULL;
    const char *key = NULL;
    json_object_foreach(json_object_get(record, "config"), key, value)
    {
        buf_printf(&text, " %s=%s", key, json_string_value(value) != NULL ? json_string_value(value) : "");
    }
    const char *out = arena_strdup(in->arena, text.len > 0 ? text.data : "");
    buf_free(&text);
    return out;
}

/* Consumes the fields. Those that the method lacks are ignored. */
static int call_method(const struct recreation *in, const char *service, const char *method, json_t *fields,
                       struct error *err)
{
    const struct rpc_options options = {.timeout_ms = CALL_MS, .on_behalf_of = in->call};
    const char *full = arena_printf(in->arena, "covey.v1.%s", service);
    const ProtobufCMessage *request =
        codec_from_json(registry_method_by_name(full, method)->input, fields, in->arena, err);
    ProtobufCMessage *response = NULL;
    json_decref(fields);
    if (request == NULL) {
        return (int)err->code;
    }
    return rehearsal_active() ? rpc_here(full, method, request, &response, in->arena, CALL_MS, err)
                              : call_own_dispatcher(&options, full, method, request, &response, in->arena, err);
}

static void note_creation(struct recreation *in, const char *title, const char *kind, const char *name)
{
    Covey__V1__RecoveryNote *note =
        recovery__note(&in->noted, "%s %s is missing, so it is created again as the backup describes it", title, name);
    note->missing_kind = (char *)kind;
    note->missing_name = arena_strdup(in->arena, name);
}

struct lookup {
    const char *project, *network, *pool; /* of the last two, at most one is set */
    bool found;
};

static int read_lookup(struct sql *sql, void *ud, struct error *err)
{
    struct lookup *in = ud;
    int64_t id = 0;
    int status =
        in->pool != NULL ? backup_check_driver(sql, in->pool, NULL, err) : project_id(sql, in->project, &id, err);
    if (status == STATUS_OK && in->network != NULL) {
        status = networks_find_named(sql, id, in->network, &id, err);
    }
    in->found = status == STATUS_OK && (in->pool != NULL || id != 0);
    return status;
}

/* After a failed read, the plan reports the error. */
static bool is_missing(struct lookup lookup)
{
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_lookup, &lookup, NULL, ERROR_IGNORED);
    return status == STATUS_NOT_FOUND || (status == STATUS_OK && !lookup.found);
}

/* ---- ACLs ---- */

struct acl_list {
    const json_t **records;
    size_t count;
};

/* `names` is separated by commas. Those that are addresses have no record. */
static void add_missing_acls(struct recreation *in, const char *project, const char *names, struct acl_list *list)
{
    char *rest = NULL;
    for (const char *name = strtok_r(arena_strdup(in->arena, names), ", ", &rest); name != NULL;
         name = strtok_r(NULL, ", ", &rest)) {
        const json_t *acl = find_record(in, "acls", project, name);
        if (acl != NULL && is_first_try(in, "acl", json_text(acl, "project"), name) &&
            call_method(in, "NetworkAcls", "GetNetworkAcl", json_deep_copy(acl), ERROR_IGNORED) == STATUS_NOT_FOUND) {
            list->records = arena_grow(in->arena, list->records, list->count, sizeof(void *));
            list->records[list->count++] = acl;
        }
    }
}

/* A rule can only name an ACL that exists, so each pass may enable others. The user of an ACL reports its absence. */
static void create_acls(struct recreation *in, const char *project, const char *names)
{
    static const char *const directions[] = {"ingress", "egress"};
    struct acl_list list = {0};
    const json_t *rule = NULL;
    size_t k = 0;
    add_missing_acls(in, project, names, &list);
    for (size_t i = 0; i < list.count; i++) {
        for (size_t d = 0; d < countof(directions); d++) {
            json_array_foreach(json_object_get(list.records[i], directions[d]), k, rule)
            {
                add_missing_acls(in, project, json_text(rule, "source"), &list);
                add_missing_acls(in, project, json_text(rule, "destination"), &list);
            }
        }
    }
    for (size_t before = SIZE_MAX; list.count < before;) {
        before = list.count;
        for (size_t i = list.count; i-- > 0;) {
            if (call_method(in, "NetworkAcls", "CreateNetworkAcl", json_deep_copy(list.records[i]), ERROR_IGNORED) ==
                STATUS_OK) {
                note_creation(in, "ACL", "acl", json_text(list.records[i], "name"));
                list.records[i] = list.records[--list.count];
            }
        }
    }
}

/* ---- networks ---- */

struct new_network {
    struct recreation *in;
    const json_t *record;
    const char *project, *name;
    const char **members; /* each needs a definition first; none on a single server */
    size_t member_count;
    bool defined; /* on some member, by this request */
};

/* The network may have been deleted because it was renamed, or because its addresses or interfaces serve another
 * purpose now. */
static int check_safe(const struct new_network *network, struct error *err)
{
    const char *type = json_text(network->record, "type"), *key = NULL;
    json_t *config = json_object_get(network->record, "config"), *one = NULL;
    size_t i = 0;
    if (!str_eq(type, "bridge") && !str_eq(type, "ovn")) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Its type uses an interface of the hosts");
    }
    json_object_foreach(config, key, one)
    {
        if (network_key_reaches_outside(key)) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "Its key %s has effects outside the cluster", key);
        }
    }
    json_array_foreach(json_object_get(network->in->carried, "network_member_config"), i, one)
    {
        if (str_eq(json_text(one, "project"), network->project) && str_eq(json_text(one, "network"), network->name)) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "It has keys of its own on each member");
        }
    }
    struct arena *arena = network->in->arena;
    const char *subnets =
        arena_printf(arena, "%s,%s,%s,%s", json_text(config, "ipv4.address"), json_text(config, "ipv6.address"),
                     json_text(config, "ipv4.routes"), json_text(config, "ipv6.routes"));
    return network_check_subnets_free(network->project, subnets, arena, err);
}

static int read_members(struct sql *sql, void *ud, struct error *err)
{
    struct new_network *network = ud;
    struct arena *arena = network->in->arena;
    struct sql_stmt *s = sql_query(sql, "SELECT name FROM nodes WHERE state <> " SQL_MEMBER_PENDING, "");
    size_t count = 0;
    while (sql_next(s)) {
        network->members = arena_grow(arena, network->members, count, sizeof(void *));
        network->members[count++] = arena_strdup(arena, sql_text(s, 0));
    }
    network->member_count = count > 1 ? count : 0;
    return sql_done(s, err);
}

/* The cluster allocates the overlay's ID and the router's addresses again. */
static json_t *network_request(const json_t *record)
{
    json_t *request = json_deep_copy(record), *config = json_object_get(request, "config"), *value = NULL;
    const char *key = NULL;
    void *next = NULL;
    json_object_foreach_safe(config, next, key, value)
    {
        if (str_prefix(key, "volatile.") || str_eq(key, "overlay.id")) {
            json_object_del(config, key);
        }
    }
    return request;
}

/* Has the signature of a write for the rehearsal, which undoes a failure. */
static int write_network(struct sql *unused, void *ud, struct buf *result, struct error *err)
{
    struct new_network *network = ud;
    const char *type = json_text(network->record, "type");
    if (!str_eq(type, "ovn") &&
        daemon_read(the_daemon, DB_LINEARIZABLE, read_members, network, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < network->member_count; i++) {
        json_t *part = json_pack("{s:s, s:s, s:s}", "name", network->name, "type", type, "target", network->members[i]);
        if (call_method(network->in, "Networks", "CreateNetwork", part, err) != STATUS_OK) {
            return (int)err->code;
        }
        network->defined = true;
    }
    if (call_method(network->in, "Networks", "CreateNetwork", network_request(network->record), err) != STATUS_OK) {
        return (int)err->code;
    }
    network->defined = true;
    return is_missing((struct lookup){network->in->first->project, network->name})
               ? error_set(err, STATUS_FAILED_PRECONDITION, "The project cannot use the networks of project %s",
                           network->project)
               : STATUS_OK;
}

static int create_network(struct new_network *network, struct error *err)
{
    if (check_safe(network, err) != STATUS_OK) {
        return (int)err->code;
    }
    create_acls(network->in, network->project, json_text(json_object_get(network->record, "config"), "security.acls"));
    if (rehearsal_active()) {
        return rehearsal_write(write_network, network, false, NULL, err);
    }
    const int status = write_network(NULL, network, NULL, err);
    if (status != STATUS_OK && network->defined) { /* if this fails too, the plan refuses the incomplete network */
        call_method(network->in, "Networks", "DeleteNetwork", json_deep_copy(network->record), ERROR_IGNORED);
    }
    return status;
}

static void note_definition(const struct new_network *network, const struct error *reason)
{
    struct buf own = {0};
    const json_t *row = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(network->in->carried, "network_member_config"), i, row)
    {
        if (str_eq(json_text(row, "project"), network->project) && str_eq(json_text(row, "network"), network->name) &&
            !str_eq(json_text(row, "member"), "none")) {
            buf_printf(&own, "; on %s, %s=%s", json_text(row, "member"), json_text(row, "key"),
                       json_text(row, "value"));
        }
    }
    recovery__note(&network->in->noted, "Network %s is not created again: %s. In the backup, it has type=%s%s%s",
                   network->name, reason->text, json_text(network->record, "type"),
                   describe_keys(network->in, network->record), own.len > 0 ? own.data : "");
    buf_free(&own);
}

/* Returns whether the network exists afterwards. */
static bool provide_network(struct recreation *in, const char *name)
{
    const char *project = in->first->project;
    const json_t *record = find_record(in, "networks", project, name);
    struct new_network network = {.in = in, .record = record, .project = json_text(record, "project"), .name = name};
    struct error reason = ERROR_INIT;
    if (!is_missing((struct lookup){project, name})) {
        return true;
    }
    if (record == NULL || !is_first_try(in, "network", project, name)) {
        return false;
    }
    if (create_network(&network, &reason) != STATUS_OK) {
        note_definition(&network, &reason);
        return false;
    }
    note_creation(in, "Network", "network", name);
    return true;
}

/* ---- the project ---- */

/* Volumes do not exist yet. The instance gets the devices for those and for its root as its own. */
static bool can_keep_device(struct recreation *in, const char *profile, const char *name, const json_t *device)
{
    const char *pool = json_text(device, "pool"), *network = json_text(device, "network");
    const struct recovery_instance *root = in->first->root;
    if (str_eq(json_text(device, "type"), "disk") && *pool != '\0') {
        return *json_text(device, "source") == '\0' && !is_missing((struct lookup){.pool = pool});
    }
    if (!str_eq(json_text(device, "type"), "nic")) {
        return true;
    }
    if (*network == '\0' || provide_network(in, network)) {
        create_acls(in, in->first->project, json_text(device, "security.acls"));
        return true;
    }
    const struct device_settings *used = root != NULL ? devices_find(&root->expanded.devices, name) : NULL;
    recovery__note(&in->noted, "Network %s does not exist, so device %s of profile %s is left out", network, name,
                   profile)
        ->incomplete = used != NULL && str_eq(settings_get(&used->options, "network"), network);
    return false;
}

static int create_profile(struct recreation *in, const json_t *record, struct error *err)
{
    json_t *request = json_deep_copy(record), *devices = json_object_get(request, "devices"), *device = NULL;
    const char *name = json_text(record, "name"), *device_name = NULL;
    void *next = NULL;
    json_object_foreach_safe(devices, next, device_name, device)
    {
        if (!can_keep_device(in, name, device_name, device)) {
            json_object_del(devices, device_name);
        }
    }
    const char *method = str_eq(name, "default") ? "UpdateProfile" : "CreateProfile";
    return call_method(in, "Profiles", method, request, err) == STATUS_OK ? STATUS_OK
                                                                          : error_prefix(err, "Profile %s", name);
}

static int create_project(struct recreation *in, const json_t *record, struct error *err)
{
    const json_t *profile = NULL;
    size_t i = 0;
    if (call_method(in, "Projects", "CreateProject", json_deep_copy(record), err) != STATUS_OK ||
        earlier_project_continue(in->first, err) != STATUS_OK) {
        return (int)err->code;
    }
    note_creation(in, "Project", "project", in->first->project);
    json_array_foreach(json_object_get(in->carried, "profiles"), i, profile)
    {
        if (str_eq(json_text(profile, "project"), in->first->project) &&
            create_profile(in, profile, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int provide_project(struct recreation *in, struct error *err)
{
    const char *name = in->first->project;
    const json_t *record = find_record(in, "projects", default_project, name);
    if (record == NULL || !is_missing((struct lookup){name}) || create_project(in, record, err) == STATUS_OK) {
        return STATUS_OK;
    }
    error_prefix(err, "Project %s is missing, and cannot be created again", name);
    error_hint(err, "create it, or restore into another project");
    return error_hint(err, "in the backup, it has%s", describe_keys(in, record));
}

/* ---- the order ---- */

static int plan_again(struct sql *unused, void *ud, struct buf *result, struct error *err)
{
    struct recreation *in = ud;
    in->result = (struct recovery){.arena = in->arena, .request = in->first->request};
    recovery__add_notes(&in->result,
                        &(Covey__V1__RecoveryPlan){.notes = in->noted.notes, .n_notes = in->noted.note_count});
    return recovery__choose(&in->result, err) == STATUS_OK ? recovery__plan(&in->result, err) : (int)err->code;
}

/* In a rehearsal, a plan would keep its objects. */
static int try_plan(struct recreation *in, struct error *err)
{
    return rehearsal_active() ? rehearsal_write(plan_again, in, true, NULL, err) : plan_again(NULL, in, NULL, err);
}

static bool lacks_network(const Covey__V1__RecoveryNote *note)
{
    return note->incomplete && str_eq(note->missing_kind, "network");
}

/* Returns the ACLs that the instance's own NICs name, separated by commas. */
static const char *own_acls(const struct recovery *recovery)
{
    const char *names = "";
    for (size_t i = 0; recovery->root != NULL && i < recovery->root->own.devices.count; i++) {
        const char *more = settings_get(&recovery->root->own.devices.items[i].options, "security.acls");
        names = more != NULL ? arena_printf(recovery->arena, "%s,%s", names, more) : names;
    }
    return names;
}

/* Only a plan shows which networks the instance needs with today's profiles. */
static int recreate(struct recreation *in, struct error *err)
{
    in->noted = (struct recovery){.arena = in->arena};
    in->tried = (struct settings){0};
    if (provide_project(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    create_acls(in, in->first->project, own_acls(in->first));
    if (try_plan(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    const size_t known = in->noted.note_count;
    for (size_t i = 0; i < in->result.note_count; i++) {
        if (lacks_network(in->result.notes[i])) {
            provide_network(in, in->result.notes[i]->missing_name);
        }
    }
    return in->noted.note_count > known ? try_plan(in, err) : STATUS_OK;
}

static int rehearse_and_recreate(struct recreation *in, struct error *err)
{
    if (rehearsal_begin(err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = recreate(in, err) == STATUS_OK ? recovery__check_complete(&in->result, err) : (int)err->code;
    rehearsal_end();
    return status != STATUS_OK || in->first->request->dry_run ? status : recreate(in, err);
}

static bool may_lack_objects(const struct recovery *recovery, int planned)
{
    if (planned != STATUS_OK) {
        return *own_acls(recovery) != '\0' || is_missing((struct lookup){recovery->project});
    }
    for (size_t i = 0; i < recovery->note_count; i++) {
        if (lacks_network(recovery->notes[i])) {
            return true;
        }
    }
    return false;
}

int recovery__plan_request(struct rpc_call *call, struct recovery *recovery, Covey__V1__RecoveryPlan *created,
                           struct error *err)
{
    const int planned = recovery__plan(recovery, err);
    /* The restore of a whole cluster creates its newest configuration, which an older backup must not extend. */
    if (str_empty(recovery->dependencies) || rehearsal_active() || config_restore_unconfirmed() ||
        !may_lack_objects(recovery, planned)) {
        return planned;
    }
    json_t *carried = json_loads(recovery->dependencies, 0, NULL);
    struct recreation in = {.call = call, .arena = recovery->arena, .first = recovery, .carried = carried};
    *err = (struct error)ERROR_INIT;
    const int status = rehearse_and_recreate(&in, err);
    json_decref(carried);
    if (status != STATUS_OK) {
        return status;
    }
    *recovery = in.result;
    created->notes = in.noted.notes;
    created->n_notes = in.noted.note_count;
    return STATUS_OK;
}
