/* What coveyd reads from the host's files and tools. The first byte selects the parser. */
#include "fake_host.h"
#include "server/agent/devices/node_search.h"
#include "server/agent/instance/usage.h"
#include "server/agent/lxc/container.h"
#include "server/agent/lxc/lxc_runtime.h"
#include "server/agent/registry/statuses.h"
#include "server/agent/storage/drivers/ceph.h"
#include "server/agent/storage/drivers/lvm.h"
#include "server/agent/storage/drivers/zfs.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/system/block_devices.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/kernel.h"
#include "server/agent/system/resources.h"
#include "server/agent/system/subids.h"
#include "server/agent/system/sysfs.h"
#include "server/model/instances/metrics.h"
#include "server/services/guest/guest.h"
#include <stdcountof.h>

// NOLINTBEGIN(bugprone-suspicious-include): the parsers are private
#include "server/agent/network/overlay/overlay_encryption.c"
#include "server/agent/network/overlay/overlay_nics.c"
#include "server/services/config/environment.c"
#include "server/services/instances/policy/restricted.c"
// NOLINTEND(bugprone-suspicious-include)

#include <limits.h>

#define HWADDR "00:16:3e:00:00:01"
#define ROOT "/dev/null" /* nothing exists below it */

struct daemon *the_daemon;
extern const struct storage_driver driver_btrfs, driver_lvm, driver_zfs, driver_ceph;

static struct device_option network_config[] = {{"ipv4.address", "192.0.2.1/24"}, {"overlay.port", "4789"}};
static const struct network bridge = {.name = "br0", .config = network_config, .count = 2, .dir = ROOT, .dns_fd = -1};

int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    log_init("fuzz", LOG_LEVEL_ERROR);
    return 0;
}

/* ---- dnsmasq's lease file ---- */

static void fuzz_leases(const struct fuzz_input *input)
{
    struct error err = ERROR_INIT;
    Covey__V1__ListNetworkLeasesResponse list = COVEY__V1__LIST_NETWORK_LEASES_RESPONSE__INIT;
    const int status = dns__leases(&bridge, input->arena, &list, &err);
    must(status == (int)err.code);
    for (size_t i = 0; i < list.n_leases; i++) {
        struct subnet address;
        must(address_parse(list.leases[i]->address, &address) == 0);
        must(strpbrk(list.leases[i]->hostname, " \n") == NULL && list.leases[i]->hwaddr != NULL);
    }
}

static int dnsmasq_pid;
static size_t rewrites;

typeof(dns__pid) __wrap_dns__pid;
int __wrap_dns__pid(const struct network *network)
{
    return dnsmasq_pid;
}

typeof(dns__await_idle) __wrap_dns__await_idle;
void __wrap_dns__await_idle(int pid)
{
}

typeof(file_write_atomic) __wrap_file_write_atomic;
int __wrap_file_write_atomic(const char *path, const void *data, size_t len, mode_t mode, struct error *err)
{
    rewrites++;
    fake_host_set_files(data);
    return STATUS_OK;
}

/* The messages are built, but there is no socket to send them on. */
typeof(socket) __wrap_socket;
int __wrap_socket(int domain, int type, int protocol)
{
    errno = EPERM;
    return -1;
}

typeof(if_nametoindex) __wrap_if_nametoindex;
unsigned __wrap_if_nametoindex(const char *name)
{
    return 1;
}

/* Only the file of a stopped dnsmasq is rewritten, and once is enough. */
static void fuzz_release(const struct fuzz_input *input)
{
    rewrites = 0;
    dnsmasq_pid = 1;
    dns__release(&bridge, HWADDR);
    must(rewrites == 0);
    dnsmasq_pid = 0;
    dns__release(&bridge, HWADDR);
    dns__release(&bridge, HWADDR);
    must(rewrites <= 1);
}

/* ---- cgroup files and /proc ---- */

static InstanceStatus instance = {.project = "default", .name = "c1", .pid = 9, .init_pid = 9};
static struct host lxc_host = {.runtimes = (const struct runtime *const[]){&runtime_lxc, NULL}};

typeof(host_instances) __wrap_host_instances;
void __wrap_host_instances(struct host *host, struct arena *arena, InstanceStatus ***out, size_t *count)
{
    static InstanceStatus *all[] = {&instance};
    *out = all;
    *count = 1;
}

typeof(container__file_systems) __wrap_container__file_systems;
void __wrap_container__file_systems(struct host *host, const char *project, const char *name, struct arena *arena,
                                    struct container_file_system **out, size_t *count)
{
    *count = 0;
}

/* Whatever a container calls its interfaces, each line is UTF-8 and is a sample of that container. */
static void fuzz_metrics(const struct fuzz_input *input)
{
    struct metrics metrics = {0};
    struct buf text = {0};
    runtime_lxc.metrics(&lxc_host, &instance, NULL, input->arena, &metrics);
    metrics_write((const struct metrics *[]){&metrics}, 1, "lxd_", &text);
    must(utf8_valid(text.data, text.len));
    char *rest = NULL;
    for (const char *line = strtok_r(text.data, "\n", &rest); line != NULL; line = strtok_r(NULL, "\n", &rest)) {
        must(*line == '#' || (str_prefix(line, "lxd_") && strstr(line, "name=\"c1\",project=\"default\",") != NULL));
    }
    buf_free(&text);
    metrics_free(&metrics);
}

static void fuzz_usage(const struct fuzz_input *input)
{
    Covey__Internal__V1__HostUsage usage;
    host__usage(&lxc_host, input->arena, &usage);
    must(usage.memory_used <= usage.memory && usage.n_instances == 1);
}

static void fuzz_ids(const struct fuzz_input *input)
{
    struct error err = ERROR_INIT;
    struct host_kernel kernel;
    struct idmap map;
    uint32_t root = 0;
    guest_root_uid(input->text, &root);
    kernel__look(ROOT, "/bin", &kernel);
    host__find_idmap("/etc/subuid", "/etc/subgid", &map);
    must(map.uid > 0 && map.gid > 0 && map.size > 0 && map.uid + map.size <= UINT32_MAX);
    if (idmap__check_allowed("/etc/subuid", false, &(struct id_range){.host = 100000, .size = 65536}, &err) != 0) {
        must_tell(err);
    }
}

static void fuzz_os_release(const struct fuzz_input *input)
{
    char name[32];
    os_value(input->text, "NAME", name, sizeof name);
    must(strchr(name, '\n') == NULL && strstr(input->text, name) != NULL);
}

/* ---- /sys and mountinfo ---- */

/* Each directory has one entry. */
typeof(sysfs_names) __wrap_sysfs_names;
json_t *__wrap_sysfs_names(const char *root, const char *folder, const char *prefix)
{
    return json_pack("[s+]", prefix, "0");
}

/* Each link leads to the directory that the section "link" names. */
typeof(realpath) __wrap_realpath;
char *__wrap_realpath(const char *path, char *out)
{
    const char *target = fake_host_section("link");
    if (target == NULL || out == NULL) {
        return NULL;
    }
    snprintf(out, PATH_MAX, ROOT "/sys/devices/%s", target);
    return out;
}

static void fuzz_resources(const struct fuzz_input *input)
{
    json_t *resources = host_resources(ROOT);
    char *text = json_dumps(resources, JSON_COMPACT);
    must(text != NULL && json_integer_value(json_object_get(json_object_get(resources, "memory"), "total")) >= 0);
    free(text);
    json_decref(resources);
}

static void fuzz_nodes(const struct fuzz_input *input)
{
    static const char *const types[] = {"usb", "gpu", "unix-hotplug"};
    size_t count = 0;
    for (size_t i = 0; i < countof(types); i++) {
        const struct device_option options[] = {{"type", (char *)types[i]}, {"vendorid", "1a2b"}};
        const struct node *nodes = node_search(ROOT, &(struct device){"d", options, 2}, input->arena, &count);
        for (size_t k = 0; k < count; k++) {
            must(str_prefix(nodes[k].path, "/dev/") && strchr(nodes[k].path, '\n') == NULL);
        }
    }
    node_search_infiniband(ROOT, "ib0", input->arena, &count);
}

/* Everything is on the mount with the ID 21. */
typeof(statx) __wrap_statx;
int __wrap_statx(int directory, const char *path, int flags, unsigned mask, struct statx *out)
{
    *out = (struct statx){.stx_mnt_id = 21};
    return 0;
}

/* Paths in /dev are block devices, and all others are on a file system without one. */
typeof(stat) __real_stat, __wrap_stat;
int __wrap_stat(const char *path, struct stat *out)
{
    if (!fake_host_is_active()) {
        return __real_stat(path, out);
    }
    *out = str_prefix(path, "/dev/") ? (struct stat){.st_mode = S_IFBLK, .st_rdev = 0x801} : (struct stat){0};
    return 0;
}

static void fuzz_mountinfo(const struct fuzz_input *input)
{
    json_t *devices = block_devices_of("/pool");
    must(json_is_array(devices) && json_array_size(devices) <= 1);
    json_decref(devices);
}

/* ---- the output of tools ---- */

static void fuzz_interface(const struct fuzz_input *input)
{
    struct error err = ERROR_INIT;
    Covey__V1__NetworkInterfaceState *state = NULL;
    char **subnets = NULL;
    size_t count = 0;
    if (host_interface_state("eth0", input->arena, &state, &err) != STATUS_OK) {
        must_tell(err);
    }
    interfaces__subnets(input->arena, &subnets, &count, ERROR_IGNORED);
    for (size_t i = 0; i < count; i++) {
        struct subnet subnet;
        must(subnet_parse(subnets[i], &subnet) == 0);
    }
}

static void fuzz_overlay(const struct fuzz_input *input)
{
    json_t *entries = json_object();
    read_present_entries("tunnel", entries, ERROR_IGNORED);
    for (void *at = json_object_iter(entries); at != NULL; at = json_object_iter_next(entries, at)) {
        must(strchr(json_object_iter_key(at), '\n') == NULL); /* it becomes part of a line for `bridge -batch` */
    }
    json_decref(entries);
    const Covey__Internal__V1__OverlayKey key = {.spi = 0x1000, .key = "00"};
    install_key(&bridge, "192.0.2.1", "192.0.2.2", &key, 1, ERROR_IGNORED);
}

static void fuzz_storage_tools(const struct fuzz_input *input)
{
    static const struct storage_driver *const drivers[] = {&driver_btrfs, &driver_lvm, &driver_zfs, &driver_ceph};
    for (size_t i = 0; i < sizeof drivers / sizeof(void *); i++) {
        struct error err = ERROR_INIT;
        char *version = NULL;
        if (drivers[i]->usable(&version, &err) == STATUS_OK) {
            must(strchr(version, '\n') == NULL);
        } else {
            must_tell(err);
        }
        free(version);
    }
    char *size = lvm__report("lvs", "lv_size", "group/volume");
    char *used = zfs__property("used", "pool/volume");
    must(strpbrk(size, " \n") == NULL && strchr(used, '\n') == NULL);
    free(used);
    free(size);
}

/* The files that describe how a volume is mounted. */
static void fuzz_volume_marks(const struct fuzz_input *input)
{
    struct own_mount mount;
    struct ceph_disk disk;
    if (own_mount__read(ROOT, &mount, ERROR_IGNORED) == STATUS_OK) {
        must(*mount.device != '\0' && *mount.type != '\0');
        own_mount__free(&mount);
    }
    if (ceph__read_mark(ROOT, &disk, ERROR_IGNORED) == STATUS_OK) {
        must(*disk.mount.type != '\0');
        own_mount__free(&disk.mount);
    }
}

/* ---- the lists of a restricted project ---- */

static void fuzz_restrictions(const struct fuzz_input *input)
{
    if (covers(input->text, &(struct id_range){.host = 1000, .size = 10})) {
        must(covers(input->text, &(struct id_range){.host = 1005, .size = 1}));
    }
    if (is_below(input->text, "/srv/a/, /mnt")) {
        must(str_prefix(input->text, "/srv/a") || str_prefix(input->text, "/mnt"));
    }
    must(!is_below("/srv/a/../b", input->text));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    /* seeds.py has the same order. */
    static fuzz_parser *const parsers[] = {fuzz_leases,       fuzz_release,     fuzz_metrics,   fuzz_usage,
                                           fuzz_ids,          fuzz_os_release,  fuzz_resources, fuzz_nodes,
                                           fuzz_mountinfo,    fuzz_interface,   fuzz_overlay,   fuzz_storage_tools,
                                           fuzz_volume_marks, fuzz_restrictions};
    return fake_host_run(parsers, countof(parsers), data, len);
}
