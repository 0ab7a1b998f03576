/* Inspects this host, its daemon and its disk; see inspect.h. */
#include "inspect.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { TOOL_OUTPUT_MAX = 64 << 10, TOOL_MS = 60 * 1000 };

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

/* Searches PATH and the administrator's directories, which the daemon has on its path. The caller frees the result. */
static char *find_program(const char *name)
{
    char *directories = xasprintf("%s:/usr/sbin:/sbin", getenv("PATH") ? getenv("PATH") : ""), *rest, *found = NULL;
    for (const char *at = strtok_r(directories, ":", &rest); at && !found; at = strtok_r(NULL, ":", &rest)) {
        char *path = xasprintf("%s/%s", at, name);
        if (access(path, X_OK) == 0)
            found = path;
        else
            free(path);
    }
    free(directories);
    return found;
}

/* Runs a program, whose name in argv[0] is replaced. The caller frees `result`, also after an error. */
static int run_program(const char *argv[], struct process_result *result, struct error *err)
{
    const char *name = argv[0];
    char *path = find_program(name);
    if (!path)
        return error_set(err, STATUS_NOT_FOUND, "the program %s is not installed", name);
    argv[0] = path;
    int status = process_run(argv, NULL, NULL, TOOL_OUTPUT_MAX, TOOL_MS, result, err);
    free(path);
    if (status || result->exit_code == 0)
        return status;
    const char *reason = result->err.data ? result->err.data : "";
    return error_set(err, STATUS_FAILED_PRECONDITION, "%s failed: %.*s", name, (int)strcspn(reason, "\n"), reason);
}

static void inspect_programs(struct arena *arena, FormFacts *facts)
{
    static const char *const needed[] = {"ip", "bridge", "nft", "dnsmasq"};
    for (size_t i = 0; i < sizeof needed / sizeof *needed; i++) {
        char *path = find_program(needed[i]);
        if (!path)
            append_string(arena, &facts->missing_programs, &facts->n_missing_programs, needed[i]);
        free(path);
    }
}

/* A host that is itself a container has no loop devices, and some kernels lack btrfs. */
static bool can_mount_loop_btrfs(void)
{
    if (access("/dev/loop-control", F_OK) != 0)
        return false;
    if (access("/sys/fs/btrfs", F_OK) == 0)
        return true;
    struct process_result result = {0};
    int status = run_program((const char *[]){"modprobe", "--dry-run", "btrfs", NULL}, &result, ERROR_IGNORED);
    process_result_free(&result);
    return status == STATUS_OK;
}

/* ---- the disk ---- */

/* Prefers the name in /dev/disk/by-id, which survives a change in the order of the devices. */
static char *stable_disk_name(struct arena *arena, const char *path, dev_t device)
{
    glob_t links;
    struct stat info;
    const char *found = path;
    if (str_prefix(path, "/dev/disk/") || glob("/dev/disk/by-id/*", 0, NULL, &links) != 0)
        return arena_strdup(arena, path);
    for (size_t i = 0; i < links.gl_pathc && found == path; i++) {
        if (stat(links.gl_pathv[i], &info) == 0 && S_ISBLK(info.st_mode) && info.st_rdev == device)
            found = links.gl_pathv[i];
    }
    char *name = arena_strdup(arena, found);
    globfree(&links);
    return name;
}

static void inspect_disk(struct form *form, FormFacts *facts)
{
    struct arena *arena = &form->arena;
    struct stat info;
    if (form->disk[0] != '/' || stat(form->disk, &info) != 0 || !S_ISBLK(info.st_mode)) {
        add_problem(arena, facts, "%s is not the absolute path of a block device", form->disk);
        return;
    }
    facts->disk = stable_disk_name(arena, form->disk, info.st_rdev);
    facts->wipe = form->wipe;
    int fd = open(form->disk, O_RDONLY | O_EXCL | O_CLOEXEC); /* fails if the disk or one of its partitions is in use */
    facts->disk_busy = fd < 0 && errno == EBUSY;
    if (fd >= 0)
        close(fd);

    struct process_result result = {0};
    struct error why = ERROR_INIT;
    if (run_program((const char *[]){"wipefs", "--no-act", "--noheadings", "--output", "TYPE", form->disk, NULL},
                    &result, &why))
        add_problem(arena, facts, "cannot inspect %s: %s", form->disk, why.text);
    else if (result.out.data)
        facts->disk_content = arena_strndup(arena, result.out.data, strcspn(result.out.data, " \n"));
    process_result_free(&result);
}

int wipe_named_disk(const struct form *form, struct error *err)
{
    if (!form->disk || !form->wipe)
        return STATUS_OK;
    /* Without --force, wipefs refuses a disk that is in use. */
    struct process_result result = {0};
    int status = run_program((const char *[]){"wipefs", "--all", form->disk, NULL}, &result, err);
    process_result_free(&result);
    return status ? error_prefix(err, "Cannot wipe %s", form->disk) : STATUS_OK;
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

json_t *inspect_members(struct form *form, struct error *err)
{
    json_t *cluster;
    if (client_call(form->daemon, "Cluster/GetCluster", NULL, &cluster, err))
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
    for (size_t i = 0; i < sizeof keys / sizeof *keys && !form->member_address; i++) {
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
    if (str_eq(json_text(json_object_get(server, "config"), "cluster.https_address"), facts->address))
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
        entry->value = arena_strdup(&form->arena, json_text(pool, "driver"));
        facts->pools[facts->n_pools++] = entry;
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
                        : "to keep them, run \"covey cluster enable NAME\" first and then add the other hosts");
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
    if (inspect_server(form, own, err) || inspect_pools(form, own, err) || (standalone && inspect_data(form, own, err)))
        return (int)err->code;
    inspect_programs(&form->arena, own);
    own->loop_btrfs = can_mount_loop_btrfs();
    if (form->disk)
        inspect_disk(form, own);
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
