/* Inspects this host, its daemon and its disk; see inspect.h. */
#include "inspect.h"

#include "ceph.h"
#include "covey/version.h"
#include "disks.h"
#include "lan.h"
#include "programs.h"
#include "proto/core/cleanup.h"
#include "server/model/network_rules.h"
#include <errno.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static void append_string(struct arena *arena, char ***list, size_t *count, const char *text)
{
    *list = arena_grow(arena, *list, *count, sizeof **list);
    (*list)[(*count)++] = arena_strdup(arena, text);
}

static void __attribute__((format(printf, 3, 4)))
add_problem(struct arena *arena, FormFacts *facts, const char *format, ...)
{
    struct error problem = ERROR_INIT;
    va_list arguments;
    va_start(arguments, format);
    error_vset(&problem, STATUS_FAILED_PRECONDITION, format, arguments);
    va_end(arguments);
    append_string(arena, &facts->problems, &facts->n_problems, problem.text);
}

/* ---- programs ---- */

static void inspect_programs(struct arena *arena, FormFacts *facts)
{
    static const char *const needed[] = {"ip", "bridge", "nft", "dnsmasq"};
    for (size_t i = 0; i < countof(needed); i++) {
        char *path = form_find_program(needed[i]);
        if (!path)
            append_string(arena, &facts->missing_programs, &facts->n_missing_programs, needed[i]);
        free(path);
    }
}

static bool kernel_has(const char *file_system)
{
    AUTO(free_memory) char *path = xasprintf("/sys/fs/%s", file_system);
    if (access(path, F_OK) == 0)
        return true;
    struct process_result result = {0};
    int status = form_run_program((const char *[]){"modprobe", "--dry-run", file_system, NULL}, &result, ERROR_IGNORED);
    process_result_free(&result);
    return status == STATUS_OK;
}

/* A host that is itself a container has no loop devices, and some kernels lack a file system. */
static void inspect_file_systems(struct arena *arena, FormFacts *facts)
{
    AUTO(free_memory) char *mkfs = form_find_program("mkfs.xfs");
    facts->loop_btrfs = access("/dev/loop-control", F_OK) == 0 && kernel_has("btrfs");
    if (mkfs && kernel_has("xfs"))
        append_string(arena, &facts->drivers, &facts->n_drivers, FORM_XFS);
}

/* ---- the disk ---- */

/* The filter applies once the pool's name is known, and only if this host lacks that pool. The disk that it selects
 * then counts as named, so that the host uses the one that the plan shows. */
static void inspect_disk(struct form *form, FormFacts *facts)
{
    struct error why = ERROR_INIT;
    const bool selects = !form->disk && form->disk_filter.path && form->pool && !facts_pool_driver(facts, form->pool);
    if ((selects && disk_select(form, &why)) || (form->disk && disk_inspect(form, facts, &why)))
        add_problem(&form->arena, facts, "%s", why.text);
}

json_t *own_pool_config(const struct form *form, const FormFacts *facts)
{
    json_t *config = form->storage_config ? json_deep_copy(form->storage_config) : json_object();
    if (*facts->disk)
        json_object_set_new(config, "source", json_string(facts->disk));
    return config;
}

/* ---- the daemon ---- */

static json_t *list_members(struct form *form, struct error *err)
{
    json_t *reply, *member;
    size_t index;
    if (client_call(form->daemon, "Cluster/ListMembers", json_pack("{s:i}", "recursion", 1), &reply, err))
        return NULL;
    json_t *members = json_object();
    json_array_foreach(json_object_get(reply, "members"), index, member)
    {
        const char *url = json_text(member, "url");
        json_object_set_new(members, json_text(member, "server_name"),
                            json_string(str_prefix(url, "https://") ? url + strlen("https://") : url));
    }
    json_decref(reply);
    return members;
}

static int read_fingerprint(struct form *form, struct error *err)
{
    json_t *server;
    if (client_call(form->daemon, "Server/GetServer", NULL, &server, err))
        return (int)err->code;
    form->fingerprint =
        arena_strdup(&form->arena, json_text(json_object_get(server, "environment"), "certificate_fingerprint"));
    json_decref(server);
    return STATUS_OK;
}

json_t *inspect_members(struct form *form, struct error *err)
{
    json_t *cluster;
    if (read_fingerprint(form, err) || client_call(form->daemon, "Cluster/GetCluster", NULL, &cluster, err))
        return NULL;
    const bool clustered = json_is_true(json_object_get(cluster, "enabled"));
    if (clustered)
        form->name = arena_strdup(&form->arena, json_text(cluster, "server_name"));
    json_decref(cluster);
    json_t *members = clustered ? list_members(form, err) : json_object();
    if (members && clustered)
        form->member_address = arena_strdup(&form->arena, json_text(members, form->name));
    return members;
}

int inspect_choose_address(struct form *form, const union ip_address *detected, struct error *err)
{
    static const char *const keys[] = {"cluster.https_address", "core.https_address"};
    json_t *server;
    union ip_address ip;
    if (form->member_address)
        return STATUS_OK;
    if (client_call(form->daemon, "Server/GetServer", NULL, &server, err))
        return (int)err->code;
    for (size_t i = 0; i < countof(keys) && !form->member_address; i++) {
        if (ip_parse(json_text(json_object_get(server, "config"), keys[i]), FORM_MEMBER_PORT, &ip) &&
            own_address_find(&ip, NULL) && !ip_is_loopback(&ip))
            form->member_address = ip_text(&ip, ip_port(&ip), &form->arena);
    }
    json_decref(server);
    if (form->member_address)
        return STATUS_OK;
    if (!detected && !own_address_default(&ip))
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "This host has no IP address; give one with --member-address");
    form->member_address = ip_text(detected ? detected : &ip, FORM_MEMBER_PORT, &form->arena);
    return STATUS_OK;
}

/* The daemon must be able to listen on the member address, unless it does so already. */
static void inspect_address(struct form *form, const json_t *server, FormFacts *facts)
{
    const int on = 1;
    const json_t *listening;
    size_t index;
    union ip_address ip;
    if (!ip_parse(facts->address, FORM_MEMBER_PORT, &ip))
        return; /* an existing member may have a host name */
    own_address_find(&ip, &facts->mtu);
    union ip_address configured;
    if (ip_parse(json_text(json_object_get(server, "config"), "cluster.https_address"), FORM_MEMBER_PORT,
                 &configured) &&
        str_eq(ip_text(&configured, ip_port(&configured), &form->arena), facts->address))
        return;
    json_array_foreach(json_object_get(json_object_get(server, "environment"), "addresses"), index, listening)
    {
        if (str_eq(json_string_value(listening), facts->address))
            return;
    }
    int fd = socket(ip.any.sa_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) || bind(fd, &ip.any, ip_size(&ip)))
        add_problem(&form->arena, facts, "cannot listen on %s: %s", facts->address, strerror(errno));
    if (fd >= 0)
        close(fd);
}

static int inspect_server(struct form *form, FormFacts *facts, struct error *err)
{
    json_t *server, *driver;
    size_t index;
    if (client_call(form->daemon, "Server/GetServer", NULL, &server, err))
        return (int)err->code;
    facts->version = arena_printf(&form->arena, "%s with %zu API extensions", COVEY_VERSION,
                                  json_array_size(json_object_get(server, "api_extensions")));
    const json_t *drivers = json_object_get(json_object_get(server, "environment"), "storage_supported_drivers");
    json_array_foreach(drivers, index, driver)
    {
        append_string(&form->arena, &facts->drivers, &facts->n_drivers, json_text(driver, "Name"));
    }
    inspect_address(form, server, facts);
    json_decref(server);
    return STATUS_OK;
}

/* Adds the number of objects that a list method returns. Consumes the request. */
static int count_objects(struct form *form, const char *method, json_t *request, size_t *count, struct error *err)
{
    json_t *reply;
    json_object_set_new(request, "all-projects", json_true());
    if (client_call(form->daemon, method, request, &reply, err))
        return (int)err->code;
    *count += json_array_size(json_object_get(reply, "urls"));
    json_decref(reply);
    return STATUS_OK;
}

static int inspect_pools(struct form *form, FormFacts *facts, struct error *err)
{
    json_t *reply, *pool;
    size_t index;
    if (client_call(form->daemon, "StoragePools/ListStoragePools", json_pack("{s:i}", "recursion", 1), &reply, err))
        return (int)err->code;
    const json_t *pools = json_object_get(reply, "pools");
    facts->pools = arena_alloc(&form->arena, (json_array_size(pools) + 1) * sizeof(void *));
    json_array_foreach(pools, index, pool)
    {
        if (str_eq(json_text(pool, "status"), "Pending") || str_eq(json_text(pool, "status"), "Errored"))
            continue;
        Covey__Internal__V1__FormationFacts__PoolsEntry *entry = arena_alloc(&form->arena, sizeof *entry);
        covey__internal__v1__formation_facts__pools_entry__init(entry);
        entry->key = arena_strdup(&form->arena, json_text(pool, "name"));
        entry->value = arena_strdup(&form->arena, form_pool_driver(pool));
        facts->pools[facts->n_pools++] = entry;
    }
    json_decref(reply);
    return STATUS_OK;
}

/* Removes the member-specific keys from the network. */
static char *describe_network(struct arena *arena, json_t *network)
{
    json_t *config = json_object_get(network, "config"), *value;
    const char *key;
    void *next;
    char digest[65];
    json_object_foreach_safe(config, next, key, value)
    {
        if (network_key_member(key))
            json_object_del(config, key);
    }
    char *text = json_object_size(config) > 0 ? json_dumps(config, JSON_SORT_KEYS) : xstrdup("");
    sha256_hex(text, strlen(text), digest);
    free(text);
    return arena_printf(arena, "%s %s", json_text(network, "type"), digest);
}

static int inspect_networks(struct form *form, FormFacts *facts, struct error *err)
{
    json_t *reply, *network;
    size_t index;
    if (client_call(form->daemon, "Networks/ListNetworks", json_pack("{s:i}", "recursion", 1), &reply, err))
        return (int)err->code;
    const json_t *networks = json_object_get(reply, "networks");
    facts->networks = arena_alloc(&form->arena, (json_array_size(networks) + 1) * sizeof(void *));
    json_array_foreach(networks, index, network)
    {
        const bool managed = json_is_true(json_object_get(network, "managed"));
        if (managed && !str_eq(json_text(network, "status"), "Created"))
            continue;
        Covey__Internal__V1__FormationFacts__NetworksEntry *entry = arena_alloc(&form->arena, sizeof *entry);
        covey__internal__v1__formation_facts__networks_entry__init(entry);
        entry->key = arena_strdup(&form->arena, json_text(network, "name"));
        if (managed)
            entry->value = describe_network(&form->arena, network);
        facts->networks[facts->n_networks++] = entry;
    }
    json_decref(reply);
    return STATUS_OK;
}

/* A join discards the server's database, so its instances and custom volumes would be lost. */
static int inspect_data(struct form *form, FormFacts *facts, struct error *err)
{
    size_t instances = 0, volumes = 0;
    if (count_objects(form, "Instances/ListInstances", json_object(), &instances, err))
        return (int)err->code;
    if (instances > 0)
        add_problem(&form->arena, facts, "it already has instances (%zu); %s", instances,
                    form->joining
                        ? "move or delete them first, because joining discards them"
                        : "to keep them, set core.https_address, run \"covey cluster enable NAME\", and then add the "
                          "other hosts");
    for (size_t i = 0; i < facts->n_pools && form->joining; i++) {
        if (count_objects(form, "StorageVolumes/ListStorageVolumes",
                          json_pack("{s:s,s:s}", "pool", facts->pools[i]->key, "type", "custom"), &volumes, err))
            return (int)err->code;
    }
    if (volumes > 0)
        add_problem(&form->arena, facts,
                    "it already has custom volumes (%zu); move or delete them first, because joining discards them",
                    volumes);
    return STATUS_OK;
}

int inspect_host(struct form *form, bool standalone, FormFacts **facts, struct error *err)
{
    FormFacts *own = arena_alloc(&form->arena, sizeof *own);
    covey__internal__v1__formation_facts__init(own);
    own->name = arena_strdup(&form->arena, form->name);
    own->address = arena_strdup(&form->arena, form->member_address ? form->member_address : "");
    if (inspect_server(form, own, err) || inspect_pools(form, own, err) || inspect_networks(form, own, err) ||
        (standalone && inspect_data(form, own, err)))
        return (int)err->code;
    inspect_programs(&form->arena, own);
    form_lan_inspect(form, own);
    inspect_file_systems(&form->arena, own);
    inspect_disk(form, own);
    const char *ceph_problem = form_ceph_inspect(form, own);
    if (ceph_problem)
        add_problem(&form->arena, own, "%s", ceph_problem);
    own->clock_ns = time_unix_ns();
    *facts = own;
    return STATUS_OK;
}

const char *facts_pool_driver(const FormFacts *facts, const char *pool)
{
    for (size_t i = 0; i < facts->n_pools; i++) {
        if (str_eq(facts->pools[i]->key, pool))
            return facts->pools[i]->value;
    }
    return NULL;
}

const char *form_pool_driver(const json_t *pool)
{
    const char *driver = json_string_value(json_object_get(pool, "driver"));
    const bool is_xfs = str_eq(json_text(json_object_get(pool, "config"), "dir.filesystem"), "xfs");
    return is_xfs ? FORM_XFS : driver;
}
