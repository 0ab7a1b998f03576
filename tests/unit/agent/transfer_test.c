/* A container's volume from one host to another with a different id map: every kind of file, bit by bit; and what breaks on the way leaves nothing. */
#include "world.h"
#include "server/agent/storage/root_jobs.h"
#include "server/agent/instance/instance.h"
#include "server/agent/storage/pools.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/subids.h"
#include "server/agent/transfer/transfer.h"
#include "server/agent/transfer/volume_requests.h"
#include <ftw.h>
#include <sys/sysmacros.h>
#include <sys/xattr.h>

enum { OTHER_BASE = 3000000, TEXT_BYTES_MAX = 4 << 20 };

static struct host *second;
static char second_dir[] = "/tmp/covey-host-test-XXXXXX";

static void second_up(void)
{
    struct host_config config = {.state_dir = second_dir, .channel = world_channel};
    OK(host_start(&config, &second, &w.err));
    second->map.uid = OTHER_BASE;
    second->map.gid = OTHER_BASE + 1000000;
}

static int setup(void **state)
{
    signal(SIGPIPE, SIG_IGN); /* as in the daemon: a helper that ends early closes its pipe */
    if (world_setup(state))
        return -1;
    if (geteuid() != 0)
        return 0;
    assert_non_null(mkdtemp(second_dir));
    assert_int_equal(chmod(second_dir, 0711), 0);
    second_up();
    struct arena arena;
    Covey__Internal__V1__PoolResponse *response;
    arena_init(&arena);
    OK(pools__create(second, pool_spec("default", "dir", NULL), &arena, &response, &w.err));
    arena_clear(&arena);
    return 0;
}

static int teardown(void **state)
{
    host_stop(second);
    if (second)
        OK(dir_remove_all(second_dir, &w.err));
    return world_teardown(state);
}

/* ---- one folder as text: what must be the same on both sides ---- */

static struct {
    struct buf text;
    size_t root;
    int64_t uid, gid;
} seen;

/* Ids inside of attributes are the container's. */
static void shift_attribute(const char *name, unsigned char *value, size_t size)
{
    uint32_t id;
    if (str_eq(name, "security.capability") && size == 24) { /* ends in the id of the root that it counts for */
        memcpy(&id, value + 20, 4);
        id -= (uint32_t)seen.uid;
        memcpy(value + 20, &id, 4);
    }
    for (size_t at = 4; str_prefix(name, "system.posix_acl") && at + 8 <= size; at += 8) { /* tag, rights, id */
        memcpy(&id, value + at + 4, 4);
        if (id != UINT32_MAX)
            id -= (uint32_t)(value[at] == 0x08 ? seen.gid : seen.uid);
        memcpy(value + at + 4, &id, 4);
    }
}

static void tell_attributes(const char *path)
{
    static const char *const names[] = {"security.capability", "system.posix_acl_access", "system.posix_acl_default",
                                        "trusted.note", "user.note"};
    char list[4096], hex[513];
    unsigned char value[256];
    int found = 0, told = 0;
    ssize_t n = llistxattr(path, list, sizeof list);
    for (ssize_t at = 0; at < n; at += (ssize_t)strlen(list + at) + 1)
        found++;
    for (size_t i = 0; found && i < sizeof names / sizeof *names; i++) {
        ssize_t size = lgetxattr(path, names[i], value, sizeof value);
        if (size < 0)
            continue;
        shift_attribute(names[i], value, (size_t)size);
        hex_encode(value, (size_t)size, hex);
        buf_printf(&seen.text, " %s=%s", names[i], hex);
        told++;
    }
    assert_int_equal(found, told);
}

static int tell(const char *path, const struct stat *st, int type, struct FTW *at)
{
    char link[4096] = "", hash[65] = "";
    const char *name = path + seen.root;
    if (str_eq(name, "") || str_eq(name, "/instance.uuid"))
        return 0;
    if (S_ISLNK(st->st_mode))
        assert_true(readlink(path, link, sizeof link - 1) >= 0);
    if (S_ISREG(st->st_mode) && st->st_size < 64 << 20) {
        struct buf data = {0};
        OK(file_read(path, 64 << 20, &data, &w.err));
        sha256_hex(data.data ? data.data : "", data.len, hash);
        buf_free(&data);
    }
    buf_printf(&seen.text, "%s %o %lld:%lld links=%d size=%lld few=%d dev=%u:%u %lld.%09ld \"%s\" %s", name,
               st->st_mode, (long long)(st->st_uid - seen.uid), (long long)(st->st_gid - seen.gid),
               S_ISDIR(st->st_mode) ? 0 : (int)st->st_nlink, S_ISDIR(st->st_mode) ? 0LL : (long long)st->st_size,
               S_ISREG(st->st_mode) && st->st_blocks * 512 < st->st_size, major(st->st_rdev), minor(st->st_rdev),
               (long long)st->st_mtim.tv_sec, st->st_mtim.tv_nsec, link, hash);
    tell_attributes(path);
    buf_puts(&seen.text, "\n");
    return 0;
}

static int by_line(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

/* Sorted lines, in the arena. */
static char *describe(const char *path, int64_t uid, int64_t gid)
{
    seen.text = (struct buf){0};
    seen.root = strlen(path);
    seen.uid = uid;
    seen.gid = gid;
    assert_int_equal(nftw(path, tell, 32, FTW_PHYS), 0);
    size_t count = 0;
    char **lines = arena_alloc(&w.arena, seen.text.len * sizeof *lines / 8 + 8), *save = NULL;
    for (char *line = strtok_r(seen.text.data, "\n", &save); line; line = strtok_r(NULL, "\n", &save))
        lines[count++] = line;
    qsort(lines, count, sizeof *lines, by_line);
    struct buf out = {0};
    for (size_t i = 0; i < count; i++)
        buf_printf(&out, "%s\n", lines[i]);
    char *text = arena_strdup(&w.arena, out.data);
    buf_free(&out);
    buf_free(&seen.text);
    return text;
}

static void assert_same(const char *a, const char *b)
{
    size_t at = 0;
    while (a[at] && a[at] == b[at])
        at++;
    size_t line = at;
    while (line && a[line - 1] != '\n')
        line--;
    if (a[at] || b[at])
        fail_msg("differs:\n%.400s\n%.400s", a + line, b + line);
}

/* ---- a root folder with everything ---- */

static void give(const char *path, int64_t base_uid, int64_t base_gid, unsigned uid, unsigned gid, mode_t mode)
{
    assert_int_equal(lchown(path, (uid_t)(base_uid + uid), (gid_t)(base_gid + gid)), 0);
    if (mode)
        assert_int_equal(chmod(path, mode), 0);
}

static void make_files(const char *root, const struct idmap *map, bool privileged)
{
    int64_t uid = privileged ? 0 : map->uid, gid = privileged ? 0 : map->gid;
    struct timespec times[2] = {{1234567890, 123456789}, {987654321, 987654321}};
    shell(arena_printf(
        &w.arena,
        "cd %s && mkdir -p all/deep/er all/closed all/sticky && cd all && dd if=/dev/urandom of=random bs=1M count=9 "
        "2>/dev/null && head -c 37000123 /dev/urandom >large && : >empty && echo x >suid &&"
        " ln random deep/er/hard && ln random hard2 && touch instance.uuid ../instance.uuid && ln -s /nowhere dangling "
        "&& ln -s ../etc link && ln link linklink && mkfifo fifo && echo s >closed/secret &&"
        " truncate -s 3G holes && printf middle | dd of=holes bs=1 seek=1500000000 conv=notrunc 2>/dev/null && printf "
        "'\\377' >\"$(printf 'a\\nb \\344\\377')\" &&"
        " echo l >%0200d && mknod whiteout c 0 0 && touch cap acl && mkdir dacl && for i in $(seq 300); do echo $i "
        ">deep/$i; done && chown -Rh %lld:%lld . ../instance.uuid",
        root, 7, (long long)uid, (long long)gid));
    char *at = arena_printf(&w.arena, "%s/all/", root);
#define AT(name) arena_printf(&w.arena, "%s" name, at)
    assert_int_equal(mknod(AT("socket"), S_IFSOCK, 0), 0);
    give(AT("socket"), uid, gid, 5, 6, 0620);
    give(AT("suid"), uid, gid, 0, 33, 06755);
    give(AT("sticky"), uid, gid, 1000, 1001, 03777);
    give(AT("link"), uid, gid, 65533, 65533, 0);
    give(AT("closed/secret"), uid, gid, 7, 7, 0400);
    assert_int_equal(setxattr(AT("random"), "user.note", "\0bytes", 6, 0), 0);
    unsigned char capability[24] = {1, 0, 0, 3, 0, 4}; /* revision 3, effective; cap_net_bind_service */
    uint32_t owner = (uint32_t)uid;
    memcpy(capability + 20, &owner, 4);
    assert_int_equal(setxattr(AT("cap"), "security.capability", capability, privileged ? 20 : 24, 0),
                     privileged ? -1 : 0);
    uint32_t someone = (uint32_t)uid + 1000;
    unsigned char acl[44] = {2, 0, 0,   0,   1,   0,   6,  0, 255, 255, 255, 255, 2,   0,  4,
                             0, 0, 0,   0,   0,   4,   0,  4, 0,   255, 255, 255, 255, 16, 0,
                             4, 0, 255, 255, 255, 255, 32, 0, 0,   0,   255, 255, 255, 255};
    memcpy(acl + 16, &someone, 4);
    assert_int_equal(setxattr(AT("acl"), "system.posix_acl_access", acl, sizeof acl, 0), 0);
    assert_int_equal(setxattr(AT("dacl"), "system.posix_acl_default", acl, sizeof acl, 0), 0);
    if (privileged) {
        assert_int_equal(mknod(AT("null"), S_IFCHR | 0666, makedev(1, 3)), 0);
        assert_int_equal(mknod(AT("disk"), S_IFBLK | 0660, makedev(8, 1)), 0);
        assert_int_equal(setxattr(AT("dacl"), "trusted.note", "t", 1, 0), 0);
    }
    assert_int_equal(utimensat(AT_FDCWD, AT("empty"), times, 0), 0);
    assert_int_equal(utimensat(AT_FDCWD, AT("link"), times, AT_SYMLINK_NOFOLLOW), 0);
    assert_int_equal(utimensat(AT_FDCWD, AT("socket"), times, 0), 0);
    give(AT("closed"), uid, gid, 0, 0, 01000); /* nobody may read it */
    assert_int_equal(utimensat(AT_FDCWD, AT("deep"), times, 0), 0);
#undef AT
}

static Spec *with_volume(Spec *from)
{
    Spec *spec = arena_memdup(&w.arena, from, sizeof *from);
    char uuid[37];
    uuid_new(uuid);
    spec->volume = arena_strdup(&w.arena, uuid);
    return spec;
}

static Covey__Internal__V1__PullInstanceRequest pull_of(Spec *spec, Spec *source)
{
    Covey__Internal__V1__PullInstanceRequest request = COVEY__INTERNAL__V1__PULL_INSTANCE_REQUEST__INIT;
    request.spec = spec;
    request.source = source;
    request.address = (char *)(uintptr_t) "self";
    return request;
}

static void move(bool privileged)
{
    Spec *source = with_volume(spec_of("default", "c1"));
    if (privileged)
        spec_config(source, "security.privileged", "true");
    OK(create(source, w.image));
    char *from = arena_printf(&w.arena, "%s/storage-pools/default/containers/%s", w.dir, source->volume);
    make_files(arena_printf(&w.arena, "%s/rootfs", from), &w.host->map, privileged);
    OK(dir_make(arena_printf(&w.arena, "%s/logs/%s", w.dir, source->volume), 0700, &w.err));
    OK(file_write_atomic(arena_printf(&w.arena, "%s/logs/%s/console.log", w.dir, source->volume), "hello", 5, 0600,
                         &w.err));
    char *before = describe(from, privileged ? 0 : w.host->map.uid, privileged ? 0 : w.host->map.gid);
    assert_non_null(strstr(before, "/rootfs/all/whiteout 2"));

    Spec *target = with_volume(source);
    Covey__Internal__V1__PullInstanceRequest request = pull_of(target, source);
    OK(transfer__pull(second, &request, NULL, &w.err));
    char *to = arena_printf(&w.arena, "%s/storage-pools/default/containers/%s", second_dir, target->volume);
    assert_same(before, describe(to, privileged ? 0 : OTHER_BASE, privileged ? 0 : OTHER_BASE + 1000000));
    assert_int_equal(access(arena_printf(&w.arena, "%s/logs/%s/console.log", second_dir, target->volume), F_OK), 0);
    assert_same(before, describe(from, privileged ? 0 : w.host->map.uid,
                                 privileged ? 0 : w.host->map.gid)); /* nothing was taken */
    OK(transfer__pull(second, &request, NULL, &w.err));              /* again: it is there */
    OK(instances__delete(second, target, NULL, &w.err));
    assert_int_equal(access(to, F_OK), -1);
    OK(world_call("DeleteInstance", &source->base, NULL));
    assert_int_equal(access(from, F_OK), -1);
}

static void test_move(void **state)
{
    NEEDS_ROOT();
    move(false);
}

static void test_move_privileged(void **state)
{
    NEEDS_ROOT();
    move(true);
}

static unsigned volumes_of_second(void)
{
    char *list = arena_printf(
        &w.arena, "test -z \"$(ls -A %s/storage-pools/default/containers %s/containers %s/logs | grep -v :)\"",
        second_dir, second_dir, second_dir);
    const char *argv[] = {"/bin/sh", "-c", list, NULL};
    struct process_result result;
    OK(process_run(argv, NULL, NULL, 1 << 20, 60000, &result, &w.err));
    int code = result.exit_code;
    process_result_free(&result);
    return (unsigned)code;
}

/* All or nothing, and never from one that runs. */
static void test_refused(void **state)
{
    NEEDS_ROOT();
    Spec *source = with_volume(spec_of("default", "c1")), *target = with_volume(source);
    Covey__Internal__V1__PullInstanceRequest request = pull_of(target, source);
    FAILS(STATUS_NOT_FOUND, "has no volume", transfer__pull(second, &request, NULL, &w.err));
    OK(create(source, w.image));
    OK(start(source, NULL));
    FAILS(STATUS_FAILED_PRECONDITION, "Instance is running", transfer__pull(second, &request, NULL, &w.err));
    OK(stop(source, true, -1));
    second->map.size = 1000; /* an owner that the target does not have */
    shell(arena_printf(&w.arena, "cd %s/storage-pools/default/containers/%s/rootfs && touch x && chown %lld x", w.dir,
                       source->volume, (long long)w.host->map.uid + 5000));
    FAILS(STATUS_FAILED_PRECONDITION, "belongs to 5000:", transfer__pull(second, &request, NULL, &w.err));
    second->map.size = w.host->map.size;
    WAIT_FOR(volumes_of_second() == 0);
    OK(transfer__pull(second, &request, NULL, &w.err));
    OK(instances__delete(second, target, NULL, &w.err));
    WAIT_FOR(volumes_of_second() == 0);
    OK(world_call("DeleteInstance", &source->base, NULL));
}

/* A late request means another copy: it meets nothing, and harms nothing. */
static void test_late_requests(void **state)
{
    NEEDS_ROOT();
    Spec *old = with_volume(spec_of("default", "c1")), *now = with_volume(spec_of("default", "c1"));
    int64_t pid = 0;
    OK(create(old, w.image));
    OK(world_call("DeleteInstance", &old->base, NULL));
    OK(create(now, w.image));
    OK(world_call("DeleteInstance", &old->base, NULL));
    FAILS(STATUS_NOT_FOUND, "", start(old, NULL));
    OK(start(now, &pid));
    OK(world_call("DeleteInstance", &old->base, NULL)); /* also while the name runs */
    OK(stop(old, true, -1));
    assert_string_equal(state_of(old)->status, "Stopped");
    assert_int_equal(state_of(now)->pid, pid);
    world_down();
    world_up(); /* known again after a restart */
    OK(stop(old, true, -1));
    assert_int_equal(state_of(now)->pid, pid);
    OK(stop(now, true, -1));
    OK(world_call("DeleteInstance", &now->base, NULL));
}

static int work_on_root(const Spec *spec)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    return root_job_begin(w.host, (struct host_job_request){.kind = HOST_JOB_COPY, .spec = spec}, &job, &w.err);
}

static void test_name_passes_only_from_a_stopped_copy(void **state)
{
    NEEDS_ROOT();
    Spec *one = with_volume(spec_of("default", "c1")), *other = with_volume(spec_of("default", "c1"));
    int64_t pid = 0;
    OK(create(one, w.image));
    OK(create(other, w.image));
    OK(start(other, &pid));
    FAILS(STATUS_NOT_FOUND, "Instance not found", work_on_root(one));
    OK(world_call("ForgetInstance", &one->base, NULL));
    assert_int_equal(state_of(other)->pid, pid);
    OK(stop(other, true, -1));
    OK(work_on_root(one));
    OK(work_on_root(other));
    OK(world_call("DeleteInstance", &one->base, NULL));
    FAILS(STATUS_NOT_FOUND, "Instance not found", work_on_root(one));
    OK(world_call("DeleteInstance", &other->base, NULL));
}

/* Volumes of older versions are called like their containers; the name can be given up for another one. */
static void test_named_volume(void **state)
{
    NEEDS_ROOT();
    Spec *spec = spec_of("default", "c1");
    OK(create(spec, w.image));
    char *named = arena_printf(&w.arena, "%s/storage-pools/default/containers/c1", w.dir);
    assert_int_equal(access(named, F_OK), 0);
    spec->volume = spec->uuid;
    OK(world_call("ForgetInstance", &spec->base, NULL));
    OK(world_call("ForgetInstance", &spec->base, NULL));
    assert_int_equal(access(named, F_OK), -1);
    assert_int_equal(access(arena_printf(&w.arena, "%s/containers/c1", w.dir), F_OK), -1);
    Spec *other = with_volume(spec_of("default", "c1"));
    OK(create(other, w.image));
    spec->name = (char *)(uintptr_t) "c2";
    OK(start(spec, NULL));
    OK(stop(spec, true, -1));
    OK(world_call("DeleteInstance", &spec->base, NULL));
    OK(start(other, NULL));
    OK(stop(other, true, -1));
    OK(world_call("DeleteInstance", &other->base, NULL));
}

/* Custom volumes and snapshots, too. */
/* Its source may still be at the end of a transfer: it is asked again then, as members do. */
static bool is_deleted(const Covey__Internal__V1__VolumeSpec *volume)
{
    w.err = (struct error)ERROR_INIT;
    return world_call("DeleteVolume", &volume->base, NULL) == STATUS_OK;
}

static void test_volume(void **state)
{
    NEEDS_ROOT();
    Covey__Internal__V1__VolumeSpec here = COVEY__INTERNAL__V1__VOLUME_SPEC__INIT, there = here, gone = here;
    Covey__Internal__V1__PullVolumeRequest request = COVEY__INTERNAL__V1__PULL_VOLUME_REQUEST__INIT;
    char *address = arena_strdup(&w.arena, "self"), id[] = "v1", other[] = "s1", nothing[] = "v2";
    here.pool = there.pool = gone.pool = pool_spec("default", "dir", NULL);
    here.kind = gone.kind = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM;
    there.kind = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT;
    here.id = id;
    there.id = other;
    gone.id = nothing;
    OK(world_call("CreateVolume", &here.base, NULL));
    shell(arena_printf(&w.arena,
                       "cd %s/storage-pools/default/custom/v1/rootfs && echo text >a && chown %lld a && ln a b", w.dir,
                       (long long)w.host->map.uid + 7));
    request.source = &gone;
    request.target = &there;
    request.address = address;
    FAILS(STATUS_NOT_FOUND, "has no volume \"v2\"", transfer__pull_volume(second, &request, NULL, &w.err));
    request.source = &here;
    for (int i = 0; i < 2; i++)
        OK(transfer__pull_volume(second, &request, NULL, &w.err));
    shell(arena_printf(&w.arena,
                       "cd %s/storage-pools/default/snapshots/s1/rootfs && grep -qx text b && test a -ef b && test "
                       "$(stat -c %%u a) = %d",
                       second_dir, OTHER_BASE + 7));
    OK(volumes__delete(second, &there, &w.err));
    WAIT_FOR(is_deleted(&here));
}

/* A full pool at the target, found out while the source waits for its first word: both ends live on, and it is said why. */
static void test_no_room(void **state)
{
    NEEDS_ROOT();
    Covey__Internal__V1__VolumeSpec here = COVEY__INTERNAL__V1__VOLUME_SPEC__INIT, first = here, second_one = here;
    Covey__Internal__V1__PullVolumeRequest request = COVEY__INTERNAL__V1__PULL_VOLUME_REQUEST__INIT;
    char address[] = "self", id[] = "v3", one[] = "s3", two[] = "s4";
    here.pool = first.pool = second_one.pool = pool_spec("default", "dir", NULL);
    here.kind = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM;
    first.kind = second_one.kind = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT;
    here.id = id;
    first.id = one;
    second_one.id = two;
    OK(world_call("CreateVolume", &here.base, NULL));
    shell(arena_printf(&w.arena, "head -c 600000 /dev/urandom >%s/storage-pools/default/custom/v3/rootfs/a", w.dir));
    char *folder = arena_printf(&w.arena, "%s/storage-pools/default/snapshots", second_dir);
    shell(arena_printf(&w.arena, "mkdir -p %s && mount -t tmpfs -o size=1m,mode=711 tmpfs %s", folder, folder));
    request.source = &here;
    request.target = &first;
    request.address = address;
    OK(transfer__pull_volume(second, &request, NULL, &w.err));
    request.target = &second_one;
    request.like = &first;
    FAILS(STATUS_RESOURCE_EXHAUSTED, "No space left", transfer__pull_volume(second, &request, NULL, &w.err));
    shell(arena_printf(&w.arena, "umount -l %s", folder));
    WAIT_FOR(is_deleted(&here));
}

/* ---- from other servers ---- */

/* What is in w.dir/sent goes into w.dir/taken, as another server's rsync sends it. */
static int take_sent(void)
{
    char from[96], to[96], *command;
    snprintf(from, sizeof from, "%s/from", w.dir);
    snprintf(to, sizeof to, "%s/to", w.dir);
    assert_int_equal(mkfifo(from, 0600) | mkfifo(to, 0600), 0);
    command = xasprintf("timeout 60 rsync -ar --numeric-ids --devices --partial --sparse --delete --xattrs"
                        " -e 'sh -c \"exec 5<&0; cat <&5 >%s & exec cat <%s\"' %s/sent/ there:/x >/dev/null 2>&1",
                        from, to, w.dir);
    FILE *sender = popen(command, "re");
    assert_non_null(sender);
    json_t *args = json_pack("{s:s+, s:b, s:s, s:s}", "volume", w.dir, "/taken", "receives", 1, "from", from, "to", to);
    w.err = (struct error)ERROR_INIT;
    int status = host__helper(w.host, "rsync", args, patience(60000), NULL, &w.err);
    pclose(sender);
    unlink(from);
    unlink(to);
    free(command);
    return status;
}

static void put(const char *path, const char *text)
{
    char *whole = xasprintf("%s/%s", w.dir, path);
    OK(file_write_atomic(whole, text, strlen(text), 0600, &w.err));
    free(whole);
}

static bool has(const char *path, const char *text)
{
    struct buf found = {0};
    char *whole = xasprintf("%s/%s", w.dir, path);
    bool same = file_read(whole, 4096, &found, ERROR_IGNORED) == STATUS_OK && str_eq(found.data, text);
    buf_free(&found);
    free(whole);
    return same;
}

/* Drivers unmount, mount and remove what a volume's marks name: those are never the sender's. */
static void test_marks(void **state)
{
    static const char *const foreign[] = {"sent/instance.disk", "sent/instance.image", "sent/instance.shift"};
    if (geteuid() != 0)
        skip();
    for (size_t i = 0; i < 2; i++) {
        char *folder = xasprintf("%s/%s/rootfs", w.dir, i == 0 ? "sent" : "taken");
        OK(dir_make(folder, 0755, &w.err));
        free(folder);
    }
    put("sent/rootfs/file", "file");
    put("sent/metadata.yaml", "{}");
    put("sent/backup.yaml", "{}");
    put("taken/instance.disk", "ours");
    OK(take_sent()); /* a server of LXD has no marks, and removes what it does not have */
    assert_true(has("taken/rootfs/file", "file") && has("taken/metadata.yaml", "{}") && has("taken/instance.disk", "ours"));
    assert_false(has("taken/backup.yaml", "{}") || has("taken/instance.image", "") || has("taken/instance.uuid", ""));
    for (size_t i = 0; i < sizeof foreign / sizeof *foreign; i++) {
        put(foreign[i], "theirs");
        FAILS(STATUS_DATA_LOSS, strchr(foreign[i], '/') + 1, take_sent());
        assert_true(has("taken/instance.disk", "ours"));
        assert_false(has("taken/instance.image", "theirs") || has("taken/instance.shift", "theirs"));
        char *path = xasprintf("%s/%s", w.dir, foreign[i]);
        unlink(path);
        free(path);
    }
}

/* A file that changed within a second, and kept its size, is another one. */
static void test_same_second(void **state)
{
    static const char *const files[] = {"taken/rootfs/log", "sent/rootfs/log"};
    if (geteuid() != 0)
        skip();
    for (size_t i = 0; i < 2; i++) {
        const struct timespec times[] = {{.tv_sec = 5, .tv_nsec = 0}, {.tv_sec = 5, .tv_nsec = (long)i + 1}};
        char *path = xasprintf("%s/%s", w.dir, files[i]);
        shell(arena_printf(&w.arena, "mkdir -p %s/taken/rootfs %s/sent/rootfs", w.dir, w.dir));
        put(files[i], i == 0 ? "before" : "behind");
        assert_int_equal(utimensat(AT_FDCWD, path, times, 0), 0);
        free(path);
    }
    OK(take_sent());
    assert_true(has("taken/rootfs/log", "behind"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_move),   cmocka_unit_test(test_move_privileged), cmocka_unit_test(test_refused),
        cmocka_unit_test(test_volume), cmocka_unit_test(test_late_requests),   cmocka_unit_test(test_named_volume),
        cmocka_unit_test(test_name_passes_only_from_a_stopped_copy),
        cmocka_unit_test(test_no_room), cmocka_unit_test(test_marks),
        cmocka_unit_test(test_same_second),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}
