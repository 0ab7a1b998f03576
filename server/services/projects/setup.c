/* Projects.SetUpProject: a restricted project and its default profile, in one transaction. On the leader. */
#include "projects.h"
#include "proto/rpc/refusal.h"
#include "server/core/base/change.h"
#include "server/core/base/project.h"
#include "server/core/base/quota.h"
#include "server/model/keys/key_table.h"
#include "server/model/sql_values.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/networks/addresses/assigned_addresses.h"
#include "server/services/networks/addresses/isolated_nics.h"
#include "server/services/networks/read/nic_networks.h"
#include "server/services/pools/size_limits.h"

#include <inttypes.h>
#include <stdcountof.h>

enum { MIB = 1 << 20, GIB = 1 << 30 };
enum { QUOTA_SHARES_MIN = 4 }; /* snapshots and replicas need a part of the quota too */

struct setup {
    struct rpc_call *call;
    struct arena *arena;
    const struct caller *caller;
    const Covey__V1__SetUpProjectRequest *request;
    struct settings config;
};

/* ---- the pool and the network ---- */

struct resource {
    const char *field, *flag;
    const char *query; /* those that are chosen without being named, or with ?1 the one of that name */
};

static const struct resource pools = {"pool", "--storage",
                                      "SELECT name FROM storage_pools WHERE state = " SQL_PHASED_CREATED
                                      " AND name = coalesce(?1, name)"
                                      " AND driver <> 'cephfs'"};
/* Only a bridge or an overlay with a subnet can keep projects apart, so any other network must be named. */
static const struct resource networks = {
    "network", "--network",
    "SELECT name FROM networks AS n WHERE project_id = 1 AND state = " SQL_PHASED_CREATED " AND coalesce(name = ?1,"
    " type <> " SQL_NETWORK_OVN " AND EXISTS (SELECT 1 FROM networks_config WHERE network_id = n.id"
    " AND key IN ('ipv4.address', 'ipv6.address') AND instr(value, '/')))"};

/* Takes the named one, or else the usual one, or else the only one. */
static int choose(struct sql *sql, const struct resource *kind, const char *named, const char *usual, const char **out,
                  struct arena *arena, struct error *err)
{
    size_t count = 0;
    bool is_usual = false;
    struct sql_stmt *rows = sql_query(sql, kind->query, "s", str_empty(named) ? NULL : named);
    while (!is_usual && sql_next(rows)) {
        *out = arena_strdup(arena, sql_text(rows, 0));
        is_usual = str_eq(*out, usual);
        count++;
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_usual || count == 1) {
        return STATUS_OK;
    }
    if (!str_empty(named)) {
        return error_invalid(err, kind->field, "The cluster has no %s \"%.64s\" for instances", kind->field, named);
    }
    error_invalid(err, kind->field, "The cluster has no default %s for the project's instances", kind->field);
    return error_hint_shell(err, "%sname one[, as with \"covey project setup %s\"]", count == 0 ? "create and " : "",
                            kind->flag);
}

/* The usual ones are those of the default profile in the project `default`. */
static int choose_resources(struct sql *sql, const struct setup *in, const char **pool, const char **network,
                            struct error *err)
{
    struct spec usual = {0};
    int64_t profile = 0;
    if (sql_get_int(sql, &profile, err, "SELECT id FROM profiles WHERE project_id = 1 AND name = 'default'", "") !=
            STATUS_OK ||
        spec_load(sql, "profile", profile, &usual, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct device_settings *root = root_device(&usual.devices);
    const char *usual_network = NULL;
    for (size_t i = 0; i < usual.devices.count && usual_network == NULL; i++) {
        usual_network = networks_of_device(&usual.devices.items[i]);
    }
    if (choose(sql, &pools, in->request->pool, root != NULL ? settings_get(&root->options, "pool") : NULL, pool,
               in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return choose(sql, &networks, in->request->network, usual_network, network, in->arena, err);
}

/* ---- the default profile ---- */

static int64_t read_quota(const struct settings *config, const char *key, enum quota quota)
{
    const char *value = settings_get(config, key);
    int64_t amount = 0;
    return value != NULL && quota_parse(quota, value, &amount) == 0 ? amount : INT64_MAX;
}

/* Under a quota, every instance needs a limit. This is the usual one, or less if too few instances would fit. Returns
 * NULL without a quota, which is INT64_MAX. */
static const char *default_limit(const struct setup *in, int64_t quota, int64_t usual, int64_t unit)
{
    const int64_t instances = read_quota(&in->config, quota_key(QUOTA_INSTANCES), QUOTA_INSTANCES);
    if (quota == INT64_MAX) {
        return NULL;
    }
    const int64_t share =
        quota / (instances != INT64_MAX && instances > QUOTA_SHARES_MIN ? instances : QUOTA_SHARES_MIN);
    const int64_t amount = share < usual ? share : usual;
    if (unit == MIB && amount >= GIB && amount % GIB == 0) {
        return arena_printf(in->arena, "%" PRId64 "GiB", amount / GIB);
    }
    return arena_printf(in->arena, "%" PRId64 "%s", amount > unit ? amount / unit : 1, unit == MIB ? "MiB" : "");
}

static int add_root_disk(struct sql *sql, const struct setup *in, const char *pool, struct spec *profile,
                         struct error *err)
{
    const int64_t in_all = read_quota(&in->config, quota_key(QUOTA_DISK), QUOTA_DISK);
    const int64_t in_pool = read_quota(&in->config, arena_printf(in->arena, QUOTA_POOL_PREFIX "%s", pool), QUOTA_DISK);
    const char *size = default_limit(in, in_pool < in_all ? in_pool : in_all, 10 * (int64_t)GIB, MIB);
    if (in_pool == 0 || in_all == 0) {
        return error_invalid(err, "pool", "A disk quota of 0 keeps the project out of the pool \"%s\"", pool);
    }
    if (size != NULL && size_limits_check_quota(sql, pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct settings *root = &devices_add(&profile->devices, "root", in->arena)->options;
    settings_set(root, "type", "disk", in->arena);
    settings_set(root, "path", "/", in->arena);
    settings_set(root, "pool", pool, in->arena);
    settings_set(root, "size", size, in->arena);
    return STATUS_OK;
}

static void add_nic_and_limits(const struct setup *in, const char *network, struct spec *profile)
{
    static const struct {
        enum quota quota;
        int64_t usual, unit;
    } limits[] = {{QUOTA_CPU, 1, 1}, {QUOTA_MEMORY, GIB, MIB}, {QUOTA_PROCESSES, 1000, 1}};
    for (size_t i = 0; i < countof(limits); i++) {
        const char *key = quota_key(limits[i].quota);
        const int64_t quota = read_quota(&in->config, key, limits[i].quota);
        settings_set(&profile->config, key, default_limit(in, quota, limits[i].usual, limits[i].unit), in->arena);
    }
    struct settings *nic = &devices_add(&profile->devices, "eth0", in->arena)->options;
    settings_set(nic, "type", "nic", in->arena);
    settings_set(nic, "name", "eth0", in->arena);
    settings_set(nic, "network", network, in->arena);
}

static int store_profile(struct sql *sql, const struct setup *in, int64_t project, const struct spec *profile,
                         struct error *err)
{
    static const struct spec none;
    const struct profile_admission admission = {
        .project = in->request->name, .name = "default", .now = &none, .next = profile, .caller = in->caller};
    int64_t id = 0;
    if (sql_get_int(sql, &id, err, "SELECT id FROM profiles WHERE project_id = ?1", "i", project) != STATUS_OK ||
        admission_check_profile(sql, &admission, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return spec_store(sql, "profile", id, profile, in->arena, err);
}

/* ---- the change ---- */

static void set_default(struct settings *config, const char *key, const char *value, struct arena *arena)
{
    if (settings_get(config, key) == NULL) {
        settings_set(config, key, value, arena);
    }
}

/* The result is the response, as JSON. */
static int setup_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct setup *in = ud;
    const char *pool = NULL, *network = NULL;
    struct settings config = {0};
    struct spec profile = {0};
    int64_t id = 0;
    if (choose_resources(sql, in, &pool, &network, err) != STATUS_OK) {
        return (int)err->code;
    }
    settings_overlay(&config, &in->config, in->arena);
    set_default(&config, "restricted.networks.access", network, in->arena);
    add_nic_and_limits(in, network, &profile);
    if (projects__add(sql, in->request->name, in->request->description, &config, &id, in->arena, err) != STATUS_OK ||
        isolated_nics_warn_grants(sql, in->call, id, &(struct settings){0}, &config, err) != STATUS_OK ||
        add_root_disk(sql, in, pool, &profile, err) != STATUS_OK ||
        store_profile(sql, in, id, &profile, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ProjectSetup out = COVEY__V1__PROJECT_SETUP__INIT;
    const char *size = settings_get(&root_device(&profile.devices)->options, "size");
    out.pool = (char *)pool;
    out.network = (char *)network;
    out.root_size = (char *)(size != NULL ? size : "");
    out.config =
        settings_to_map(&config, &covey__v1__project_setup__config_entry__descriptor, &out.n_config, in->arena);
    out.instance_limits = settings_to_map(&profile.config, &covey__v1__project_setup__instance_limits_entry__descriptor,
                                          &out.n_instance_limits, in->arena);
    codec_to_json(&out.base, result);
    return STATUS_OK;
}

static void emit_created(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct setup *in = ud;
    projects__emit(call, "project-created", in->request->name);
}

static int respond(struct rpc_call *call, void *ud, const struct db_written *written, ProtobufCMessage **response,
                   struct error *err)
{
    json_auto_t *stored = json_loadb(written->result->data, written->result->len, 0, NULL);
    *response = codec_from_json(&covey__v1__project_setup__descriptor, stored, rpc_arena(call), err);
    return *response != NULL ? STATUS_OK : (int)err->code;
}

static int complete_config(struct setup *in, struct error *err)
{
    static const struct setting defaults[] = {{"features.images", "false"},
                                              {"restricted", "true"},
                                              {"restricted.backups", "allow"},
                                              {"restricted.snapshots", "allow"}};
    for (size_t i = 0; i < countof(defaults); i++) {
        set_default(&in->config, defaults[i].key, defaults[i].value, in->arena);
    }
    if (projects__complete_new(in->request->name, &in->config, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!key_bool(&project_keys, "restricted", settings_get(&in->config, "restricted")) ||
        projects__feature(&in->config, "features.networks", false)) {
        error_invalid(err, "config", "A project that is set up has restricted=true and features.networks=false");
        return error_hint_shell(err, "\"covey project create\" creates any other project");
    }
    return STATUS_OK;
}

int projects__set_up(struct rpc_call *call, const Covey__V1__SetUpProjectRequest *request,
                     Covey__V1__ProjectSetup **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {
        .step = "setup", .write = setup_write, .tell = emit_created, .then = respond};
    struct setup in = {.call = call, .arena = rpc_arena(call), .caller = rpc_caller(call), .request = request};
    if (admission_check_size(request->n_config, NULL, 0, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    settings_from_map(&in.config, request->config, request->n_config, in.arena);
    if (complete_config(&in, err) != STATUS_OK ||
        assignment_probe(request->name, settings_get(&in.config, ASSIGNED_ADDRESSES_KEY), in.arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return change_start(call, &kind, &in, sizeof in, err);
}
