/* The output of the storage tools, isolated ID ranges and the names of Raft segments. */
#include "host_records.h"
#include "server/agent/storage/drivers/lvm.h"
#include "storage/raft_mark.h"
#include "storage/raft_tidy.h"

// NOLINTBEGIN(bugprone-suspicious-include): the parsers are private
#include "server/agent/storage/drivers/ceph.c"
#include "server/agent/storage/drivers/zfs_pool.c"
#include "server/agent/storage/idmaps.c"
// NOLINTEND(bugprone-suspicious-include)

#include <dirent.h>

enum { TOOL_RUNS_MAX = 40, HOST_IDS = 1000000, SEGMENT_DIGITS = 16 };

static struct host own_host = {.state_dir = ROOT, .map = {.size = HOST_IDS}};
static PoolSpec pool_spec = COVEY__INTERNAL__V1__POOL_SPEC__INIT;
int tool_runs_left;

static struct pool begin_pool(void)
{
    static Covey__Internal__V1__PoolSpec__ConfigEntry source = {.key = "source", .value = "tank"};
    static Covey__Internal__V1__PoolSpec__ConfigEntry gone = {.key = "volatile.ceph.gone", .value = "2"};
    static Covey__Internal__V1__PoolSpec__ConfigEntry *config[] = {&source, &gone};
    pool_spec.name = "tank";
    pool_spec.config = config;
    pool_spec.n_config = 2;
    tool_runs_left = TOOL_RUNS_MAX;
    return (struct pool){.host = &own_host, .spec = &pool_spec, .folder = ROOT};
}

/* A tool prints the section that is named after the last matching words of its command, such as "lock ls". */
typeof(tool__run_for) __wrap_tool__run_for;
int __wrap_tool__run_for(const char *const argv[], const char *input, struct buf *out, int64_t ms, struct error *err)
{
    struct buf command = {0};
    const char *printed = "";
    for (size_t i = 0; argv[i] != NULL; i++) {
        buf_printf(&command, " %s", argv[i]);
        const char *section = fake_host_section(command.data);
        printed = section != NULL ? section : printed;
    }
    buf_free(&command);
    if (tool_runs_left <= 0 || str_eq(printed, "absent")) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s failed", argv[0]);
    }
    tool_runs_left--;
    if (out != NULL) {
        buf_puts(out, printed);
    }
    return STATUS_OK;
}

typeof(ceph__remove_later) __wrap_ceph__remove_later;
int __wrap_ceph__remove_later(const struct pool *pool, const struct ceph_image *image, struct error *err)
{
    must(str_prefix(image->name, CEPH_MADE)); /* other images of the OSD pool are not covey's */
    return STATUS_OK;
}

typeof(disks__mounted) __wrap_disks__mounted;
bool __wrap_disks__mounted(const char *folder)
{
    return true;
}

typeof(pool_dir__remove_empty) __wrap_pool_dir__remove_empty;
int __wrap_pool_dir__remove_empty(const char *folder, struct error *err)
{
    return STATUS_OK;
}

static void check_space_of(int (*space)(const struct pool *, int64_t *, int64_t *, struct error *))
{
    const struct pool pool = begin_pool();
    struct error err = ERROR_INIT;
    int64_t used = -1, total = -1;
    if (space(&pool, &used, &total, &err) == STATUS_OK) {
        must(used >= 0 && used <= total);
    } else {
        must_tell(err);
    }
}

void fuzz_ceph_images(const struct fuzz_input *input)
{
    const struct pool pool = begin_pool();
    struct ceph_image image = ceph__locate(pool.spec), clone = image;
    char *device = NULL;
    ceph__name(&image, "covey-1");
    ceph__name(&clone, "covey-2");
    must_explain(ceph__map(pool.host, &image, false, &device, &err));
    free(device);
    must_explain(ceph__unmap(pool.host, &image, NULL, "", &err));
    must_explain(ceph__clone(&pool, &image, CEPH_ORIGIN_UNPACKED, &clone, &err));
    must_explain(ceph__clone(&pool, &image, CEPH_ORIGIN_SNAPSHOT, &clone, &err));
    tool_runs_left = TOOL_RUNS_MAX;
    must_explain(ceph__remove_image(&image, &err));
}

void fuzz_ceph_pool(const struct fuzz_input *input)
{
    const struct pool pool = begin_pool();
    struct pool_answer answer[POOL_ANSWER_KEYS] = {0};
    must_explain(ceph__create(&pool, answer, &err));
    free(answer[0].value);
    free(answer[1].value);
    must_explain(ceph__update(&pool, &err));
    must_explain(ceph__remove(&pool, &err));
    check_space_of(ceph__space);
    tool_runs_left = 0; /* the entry is parsed, and its image cannot be mapped */
    must(attach_entry(&pool, ROOT "/containers/1", input->text, ERROR_IGNORED) != STATUS_OK);
}

void fuzz_zfs(const struct fuzz_input *input)
{
    const struct pool pool = begin_pool();
    must_explain(check_empty("tank", &err));
    must_explain(import_zpool(&pool, &err));
    must_explain(zfs__run(&pool, (const char *const[]){"zfs", "create", NULL}, &err));
    must_explain(zfs__leave(input->text, &err));
    reserve_spare_space("tank/covey");
    check_space_of(zfs__space);
}

void fuzz_disks(const struct fuzz_input *input)
{
    struct ceph_disk disk = {0};
    begin_pool();
    char *type = disks__property("/dev/sda", "TYPE"), *loop = loop__device(ROOT);
    must(strchr(type, '\n') == NULL && (loop == NULL || (*loop != '\0' && strchr(loop, '\n') == NULL)));
    if (ceph__find_mounted_device(ROOT, &disk, ERROR_IGNORED) == STATUS_OK) {
        must(strpbrk(disk.mount.device, "[\n") == NULL);
    }
    own_mount__free(&disk.mount);
    free(loop);
    free(type);
    check_space_of(lvm__space);
}

typeof(instances__keys) __wrap_instances__keys;
json_t *__wrap_instances__keys(struct host *host)
{
    return json_pack("[s,s,s]", "a", "b", "new");
}

/* A range is within the host's, and a new one overlaps no other. */
void fuzz_isolated_ranges(const struct fuzz_input *input)
{
    const struct isolated_range before = read_range(&own_host, "new");
    const struct isolated_range others[] = {read_range(&own_host, "a"), read_range(&own_host, "b")};
    struct isolated_range range;
    if (find_range(&own_host, "new", ISOLATED_IDS, &range, ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    must(range.offset >= ISOLATED_IDS && range.offset + range.size <= HOST_IDS);
    for (size_t i = 0; i < 2 && range.offset != before.offset; i++) {
        must(others[i].size <= 0 || others[i].offset >= range.offset + range.size ||
             others[i].offset + others[i].size <= range.offset);
    }
}

/* ---- a directory whose entries are the lines of the input ---- */

struct listing {
    const char *rest;
    struct dirent entry;
};
static const char *entries_text;

typeof(opendir) __real_opendir, __wrap_opendir;
DIR *__wrap_opendir(const char *path)
{
    if (!fake_host_is_active()) {
        return __real_opendir(path);
    }
    struct listing *listing = xcalloc(1, sizeof *listing);
    listing->rest = entries_text != NULL ? entries_text : "";
    return (DIR *)listing;
}

typeof(readdir) __real_readdir, __wrap_readdir;
struct dirent *__wrap_readdir(DIR *directory)
{
    if (!fake_host_is_active()) {
        return __real_readdir(directory);
    }
    struct listing *listing = (struct listing *)directory;
    const char *name = listing->rest + strspn(listing->rest, "/\n");
    const int length = (int)strcspn(name, "/\n");
    snprintf(listing->entry.d_name, sizeof listing->entry.d_name, "%.*s", length, name);
    listing->rest = name + length;
    return length > 0 ? &listing->entry : NULL;
}

typeof(closedir) __real_closedir, __wrap_closedir;
int __wrap_closedir(DIR *directory)
{
    if (!fake_host_is_active()) {
        return __real_closedir(directory);
    }
    free(directory);
    return 0;
}

typeof(dirfd) __real_dirfd, __wrap_dirfd;
int __wrap_dirfd(DIR *directory)
{
    return fake_host_is_active() ? -1 : __real_dirfd(directory);
}

/* Only a closed segment is removed, and only if another one begins with the same entry. */
typeof(unlinkat) __wrap_unlinkat;
int __wrap_unlinkat(int directory, const char *name, int flags)
{
    char first[SEGMENT_DIGITS + 2];
    must(strspn(name, "0123456789") == SEGMENT_DIGITS && name[SEGMENT_DIGITS] == '-');
    must(strspn(name + SEGMENT_DIGITS + 1, "0123456789") == SEGMENT_DIGITS && strlen(name) == 2 * SEGMENT_DIGITS + 1);
    snprintf(first, sizeof first, "%.*s", SEGMENT_DIGITS + 1, name);
    must(strstr(strstr(entries_text, first) + 1, first) != NULL);
    return 0;
}

void fuzz_raft_names(const struct fuzz_input *input)
{
    entries_text = input->text;
    must(raft_tidy(ROOT, ERROR_IGNORED) == STATUS_OK);
    raft_mark_refuse_gap(ROOT, input->text); /* no later segment can be opened, so it must not panic */
    entries_text = NULL;
}
