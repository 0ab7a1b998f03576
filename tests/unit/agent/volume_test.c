/* Runs the same volume tests on every storage driver that this host has. The btrfs pool is on a loop file, as `lxc
 * storage create P btrfs` creates it. */
#include "proto/core/log.h"
#include "server/agent/host.h"
#include "server/agent/storage/disk.h"
#include "server/agent/storage/drivers/available.h"
#include "server/agent/storage/drivers/ceph.h"
#include "server/agent/storage/drivers/disks.h"
#include "server/agent/storage/drivers/drivers.h"
#include "server/agent/storage/machine_volume.h"
#include "server/agent/storage/shared_uses.h"
#include "server/agent/storage/storage.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/system/tools.h"
#include "server/agent/transfer/machine_roots.h"
#include "server/agent/transfer/volume_copies.h"
#include "server/model/storage/file_flags.h"
#include "world.h"
#include <sys/ioctl.h>
#include <sys/mount.h>
#include <sys/statvfs.h>

typedef Covey__Internal__V1__VolumeSpec Volume;
typedef Covey__Internal__V1__PoolSpec Pool;
enum {
    CUSTOM = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM,
    SNAPSHOT = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT,
    DRIVERS_MAX = 8,
    RBD_UNCHANGED_POLLS_MAX = 90, /* one second apart */
};

static char drivers[DRIVERS_MAX][16];
static const char *only; /* the pattern of tests to run; NULL for all */

static bool can(const char *driver)
{
    struct host_storage_driver found[HOST_STORAGE_DRIVERS_MAX];
    size_t count = only && !strstr(only, driver) ? 0 : host_storage_drivers(found);
    for (size_t i = 0; i < count; i++)
        if (str_eq(found[i].name, driver))
            return true;
    return false;
}

#define NEEDS(driver)                                                                                                  \
    do {                                                                                                               \
        if (geteuid() != 0 || !can(driver))                                                                            \
            skip();                                                                                                    \
    } while (0)

static void pool_key(Pool *pool, const char *key, const char *value)
{
    Covey__Internal__V1__PoolSpec__ConfigEntry *entry = arena_alloc(&w.arena, sizeof(*entry)),
                                               **list = arena_alloc(&w.arena, (pool->n_config + 1) * sizeof(void *));
    covey__internal__v1__pool_spec__config_entry__init(entry);
    entry->key = arena_strdup(&w.arena, key);
    entry->value = arena_strdup(&w.arena, value);
    for (size_t i = 0; i < pool->n_config; i++)
        list[i] = pool->config[i];
    list[pool->n_config++] = entry;
    pool->config = list;
}

static Pool *pool_of(const char *driver)
{
    Pool *pool = pool_spec(arena_printf(&w.arena, "on-%s", driver), driver, NULL);
    if (str_eq(driver, "ceph")) /* the time to remove an image grows with its size */
        pool_key(pool, "volume.size", "200MiB");
    else if (!str_eq(driver, "dir"))
        pool_key(pool, "size", str_eq(driver, "btrfs") ? "300MiB" : "1GiB");
    return pool;
}

static const char *path_of(const Volume *of)
{
    static const char *const folders[] = {"containers", "custom", "snapshots"};
    return arena_printf(&w.arena, "%s/storage-pools/%s/%s/%s", w.dir, of->pool->name, folders[of->kind], of->id);
}

/* The cases read a volume's files without a request, and the agent unmounts idle volumes of shared pools. */
static void keep_mounted(const Volume *of)
{
    if (str_eq(of->pool->driver, "ceph") && ((int)of->kind == CUSTOM || (int)of->kind == SNAPSHOT)) {
        shared_uses__begin(w.host, path_of(of));
    }
}

static Volume *volume(Pool *pool, int kind, const char *id)
{
    Volume *out = arena_alloc(&w.arena, sizeof(*out));
    covey__internal__v1__volume_spec__init(out);
    out->pool = pool;
    out->kind = (Covey__Internal__V1__VolumeKind)kind;
    out->id = arena_strdup(&w.arena, id);
    keep_mounted(out);
    return out;
}

static Spec *instance_in(Pool *pool, const char *name)
{
    Spec *spec = spec_of("default", name);
    char id[37];
    uuid_new(id);
    spec->volume = arena_strdup(&w.arena, id);
    spec->pool = pool;
    return spec;
}

static Volume *root_of(Spec *spec)
{
    Volume *out = volume(spec->pool, 0, spec->volume);
    out->project = spec->project;
    out->instance = spec->name;
    out->uuid = spec->uuid;
    out->machine = str_eq(spec->type, "virtual-machine");
    return out;
}

static int snapshot(Volume *of, Volume *to)
{
    Covey__Internal__V1__SnapshotVolumeRequest request = COVEY__INTERNAL__V1__SNAPSHOT_VOLUME_REQUEST__INIT;
    request.volume = of;
    request.snapshot = to;
    return world_call("SnapshotVolume", &request.base, NULL);
}

static int restore(Volume *of, Volume *from)
{
    Covey__Internal__V1__RestoreVolumeRequest request = COVEY__INTERNAL__V1__RESTORE_VOLUME_REQUEST__INIT;
    request.volume = of;
    request.snapshot = from;
    return world_call("RestoreVolume", &request.base, NULL);
}

static int copy(Volume *from, Volume *to)
{
    Covey__Internal__V1__CopyVolumeRequest request = COVEY__INTERNAL__V1__COPY_VOLUME_REQUEST__INIT;
    request.source = from;
    request.target = to;
    return world_call("CopyVolume", &request.base, NULL);
}

static int copy_instance(Volume *from, Spec *to)
{
    Covey__Internal__V1__CreateInstanceRequest request = COVEY__INTERNAL__V1__CREATE_INSTANCE_REQUEST__INIT;
    request.spec = to;
    request.source = from;
    return world_call("CreateInstance", &request.base, NULL);
}

static const char *file_of(const Volume *of, const char *file)
{
    keep_mounted(of); /* the agent may have restarted */
    return arena_printf(&w.arena, "%s/rootfs/%s", path_of(of), file);
}

static void write_text(const Volume *of, const char *file, const char *text)
{
    OK(file_write_atomic(file_of(of, file), text, strlen(text), 0644, &w.err));
}

static void has_text(const Volume *of, const char *file, const char *text)
{
    struct buf found = {0};
    OK(file_read(file_of(of, file), 4096, &found, &w.err));
    assert_string_equal(found.data ? found.data : "", text);
    buf_free(&found);
}

static size_t count_in(Pool *pool)
{
    ProtobufCMessage *response = NULL;
    OK(world_call("ListVolumes", &pool->base, &response));
    return ((Covey__Internal__V1__ListVolumesResponse *)response)->n_volumes;
}

static bool nothing_left(const Pool *pool, const char *folder)
{
    char *path = arena_printf(&w.arena, "%s/storage-pools/%s/%s", w.dir, pool->name, folder);
    return rmdir(path) == 0 && mkdir(path, 0711) == 0;
}

/* Waits until a ceph pool has `count` RBD images besides its directory and unpacked images. The limit applies to the
 * time without any change, because images are removed one after another in the background. */
static void wait_for_rbd_images(const Pool *pool, int count)
{
    if (!str_eq(pool->driver, "ceph"))
        return;
    shell(arena_printf(&w.arena,
                       "pool=%s; unchanged=0; last=; while images=$(rbd ls $pool); do"
                       "  test $(echo \"$images\" | grep -vc -e ^" CEPH_UNPACKED " -e ^" CEPH_DIRECTORY
                       ") = %d && exit;"
                       "  test \"$images\" = \"$last\" && unchanged=$((unchanged + 1)) || unchanged=0;"
                       "  test $unchanged -lt %d || break; last=$images; sleep 1; done;"
                       " rbd ls --long $pool; rbd image-meta list $pool/" CEPH_DIRECTORY "; false",
                       pool->name, count, RBD_UNCHANGED_POLLS_MAX));
}

/* ---- custom volumes ---- */

static void test_raw_disk(void **state)
{
    enum { BYTES = 8 << 20, OFFSET = 1 << 20 };
    const char *driver = *state;
    NEEDS(driver);
    Volume *one = volume(pool_of(driver), CUSTOM, "raw");
    one->block = true;
    one->size = BYTES;
    OK(world_call("CreateVolume", &one->base, NULL));
    struct opened_volume opened;
    char text[5] = "";
    int fd = -1;
    OK(volume__open_existing(w.host, one, VOLUME_FILES, &opened, &w.err));
    const struct pool *pool = &opened.pool;
    OK(pool->driver->volume_open_disk(pool, opened.path, true, &fd, &w.err));
    assert_int_equal(pwrite(fd, "boot", 4, OFFSET), 4);
    close(fd);
    OK(pool->driver->volume_open_disk(pool, opened.path, false, &fd, &w.err));
    assert_int_equal(pread(fd, text, 4, OFFSET), 4);
    assert_string_equal(text, "boot");
    assert_int_equal(pwrite(fd, "x", 1, 0), -1);
    close(fd);
    assert_int_equal(disk__usage(pool, opened.path).total, BYTES);

    struct statvfs fs; /* a guest can fill the disk after it has grown */
    one->size = pool->driver->sized ? 3LL << 30 : 2LL * BYTES;
    OK(world_call("ResizeVolume", &one->base, NULL));
    assert_int_equal(statvfs(arena_printf(&w.arena, "%s/" VOLUME_DISK, opened.path), &fs), 0);
    assert_in_range(fs.f_bavail * fs.f_frsize, one->size, INT64_MAX);

    const char *image = arena_printf(&w.arena, "%s/" VOLUME_DISK, opened.path);
    assert_int_equal(unlink(image), 0);
    assert_int_equal(mkfifo(image, 0600), 0);
    FAILS(STATUS_FAILED_PRECONDITION, "not a regular file",
          pool->driver->volume_open_disk(pool, opened.path, false, &fd, &w.err));
    assert_int_equal(fd, -1);
    volume__close(&opened);
    OK(world_call("DeleteVolume", &one->base, NULL));
}

static void test_custom(void **state)
{
    const char *driver = *state;
    NEEDS(driver);
    Pool *pool = pool_of(driver);
    Volume *one = volume(pool, CUSTOM, "v1"), *saved = volume(pool, SNAPSHOT, "s1"),
           *other = volume(pool, CUSTOM, "v2");
    for (int i = 0; i < 2; i++) /* a new leader repeats the request */
        OK(world_call("CreateVolume", &one->base, NULL));
    write_text(one, "a", "first");
    for (int i = 0; i < 2; i++)
        OK(snapshot(one, saved));
    write_text(one, "a", "second");
    has_text(saved, "a", "first");
    OK(copy(one, other));
    for (int i = 0; i < 2; i++)
        OK(restore(one, saved));
    has_text(one, "a", "first");
    has_text(other, "a", "second");
    OK(copy(saved, volume(pool, CUSTOM, "v3")));
    has_text(volume(pool, CUSTOM, "v3"), "a", "first");
    assert_int_equal(count_in(pool), 4);

    FAILS(STATUS_NOT_FOUND, "has no volume \"nope\"", copy(volume(pool, CUSTOM, "nope"), volume(pool, CUSTOM, "v4")));
    FAILS(STATUS_NOT_FOUND, "has no volume \"nope\"", restore(one, volume(pool, SNAPSHOT, "nope")));
    FAILS(STATUS_INVALID_ARGUMENT, "must be a snapshot", restore(one, other));
    FAILS(STATUS_INVALID_ARGUMENT, "must be a snapshot", snapshot(one, volume(pool, CUSTOM, "v4")));
    FAILS(STATUS_INVALID_ARGUMENT, "Invalid volume ID",
          world_call("CreateVolume", &volume(pool, CUSTOM, "../x")->base, NULL));
    FAILS(STATUS_FAILED_PRECONDITION, "still has volumes", world_call("DeletePool", &pool->base, NULL));
    assert_int_equal(count_in(pool), 4);

    if (str_eq(driver, "dir")) { /* a volume stays usable if its removal fails */
        const char *busy = arena_printf(&w.arena, "%s/storage-pools/%s/custom/v2", w.dir, pool->name);
        shell(arena_printf(&w.arena, "mount --bind %s %s", busy, busy));
        assert_int_not_equal(world_call("DeleteVolume", &other->base, NULL), STATUS_OK);
        shell(arena_printf(&w.arena, "umount %s", busy));
        OK(restore(other, saved));
    }

    Volume *all[] = {one, saved, other, volume(pool, CUSTOM, "v3")};
    for (size_t i = 0; i < 8; i++)
        OK(world_call("DeleteVolume", &all[i % 4]->base, NULL));
    FAILS(STATUS_ABORTED, "was removed while it was being created", world_call("CreateVolume", &one->base, NULL));
    assert_int_equal(count_in(pool), 0);
    WAIT_FOR(nothing_left(pool, "custom") && nothing_left(pool, "snapshots"));
    wait_for_rbd_images(pool, 0);
}

struct reader {
    Volume *one, *other;
    int times;
};

static int read_undisturbed(void *ud, const char *path, struct error *err)
{
    struct reader *in = ud;
    FAILS(STATUS_UNAVAILABLE, "is being read", world_call("DeleteVolume", &in->one->base, NULL));
    if ((int)in->one->kind == CUSTOM)
        FAILS(STATUS_FAILED_PRECONDITION, "is being read", restore(in->one, in->other));
    assert_int_equal(access(path, F_OK), 0);
    in->times++;
    return STATUS_OK;
}

struct late_reader {
    const char *path;
    struct volume_reading reading;
    pthread_t thread;
};

static void *end_read_later(void *ud)
{
    enum { READ_MS = 500 };
    usleep(READ_MS * 1000);
    volumes__read_end(ud);
    return NULL;
}

static int begin_late_read(void *ud, const char *folder, struct error *err)
{
    struct late_reader *in = ud;
    OK(volumes__read_begin(in->path, &in->reading, err));
    assert_int_equal(pthread_create(&in->thread, NULL, end_read_later, &in->reading), 0);
    return STATUS_OK;
}

/* A short read that begins while the replacement of a volume is being filled only delays the replacement. */
static void replace_during_a_read(const Volume *one)
{
    struct opened_volume opened;
    OK(volume__open_existing(w.host, one, VOLUME_FILES, &opened, &w.err));
    struct late_reader reader = {.path = opened.path};
    const struct volume_content content = {.fill = begin_late_read, .ud = &reader};
    struct volume_plan plan = volume__plan(&opened);
    plan.content = &content;
    plan.replace = true;
    const int status = volumes__make(&plan, &w.err);
    assert_int_equal(pthread_join(reader.thread, NULL), 0);
    volume__close(&opened);
    OK(status);
}

/* A volume that a backup or a copy is reading cannot be removed or restored until the read has ended. */
static void test_read(void **state)
{
    const char *driver = *state;
    NEEDS(driver);
    Pool *pool = pool_of(driver);
    Volume *one = volume(pool, CUSTOM, "read"), *saved = volume(pool, SNAPSHOT, "read-saved");
    struct reader reader = {one, saved, 0};
    OK(world_call("CreateVolume", &one->base, NULL));
    write_text(one, "a", "first");
    OK(snapshot(one, saved));
    OK(volumes__read(w.host, one, read_undisturbed, &reader, &w.err));
    reader = (struct reader){saved, one, reader.times};
    OK(volumes__still(w.host, saved, read_undisturbed, &reader, &w.err));
    assert_int_equal(reader.times, 2);
    has_text(saved, "a", "first");
    if (str_eq(driver, "dir")) {
        replace_during_a_read(one);
    }
    OK(restore(one, saved));
    OK(world_call("DeleteVolume", &saved->base, NULL));
    OK(world_call("DeleteVolume", &one->base, NULL));
    FAILS(STATUS_NOT_FOUND, "has no volume", volumes__read(w.host, one, read_undisturbed, &reader, &w.err));
    wait_for_rbd_images(pool, 0); /* the refused restore leaves nothing */
}

/* Copies between pools with different drivers. */
static void test_other_pool(void **state)
{
    const char *driver = *state;
    NEEDS(driver);
    Pool *pool = pool_of(driver), *other = pool_spec("default", "dir", NULL);
    Volume *one = volume(pool, CUSTOM, "here"),
           *there = volume(other, CUSTOM, arena_printf(&w.arena, "there-%s", driver)), /* ids are used once */
               *back = volume(pool, CUSTOM, "back");
    OK(world_call("CreateVolume", &one->base, NULL));
    write_text(one, "a", "travels");
    shell(arena_printf(&w.arena, "ln %s %s && mknod %s p && setfattr -n user.k -v v %s", file_of(one, "a"),
                       file_of(one, "b"), file_of(one, "p"), file_of(one, "a")));
    OK(copy(one, there));
    OK(copy(there, back));
    has_text(back, "b", "travels");
    shell(arena_printf(&w.arena, "test %s -ef %s && test -p %s && getfattr -n user.k %s", file_of(back, "a"),
                       file_of(back, "b"), file_of(back, "p"), file_of(back, "b")));
    FAILS(STATUS_INVALID_ARGUMENT, "in the same pool as its volume", snapshot(one, volume(other, SNAPSHOT, "s")));
    OK(world_call("DeleteVolume", &one->base, NULL));
    OK(world_call("DeleteVolume", &there->base, NULL));
    OK(world_call("DeleteVolume", &back->base, NULL));
}

/* ---- differences between members ---- */

enum { NO_STREAM = -1, BULK_BYTES = 8 << 20, CHANGE_BYTES_MAX = 512 << 10 };

static _Atomic long long stream_bytes;

static void note_stream(enum log_level level, const char *event, const char *text)
{
    if (str_eq(event, "stream.sent")) {
        stream_bytes = strtoll(strstr(text, "bytes=") + strlen("bytes="), NULL, 10);
    } else if (str_eq(event, "transfer.stream")) { /* the stream has failed */
        stream_bytes = NO_STREAM;
    }
}

/* Pulls from this same host. Returns the size of the stream according to the log. */
static long long pull(Volume *source, Volume *target, Volume *like, bool keep_base)
{
    Covey__Internal__V1__PullVolumeRequest request = COVEY__INTERNAL__V1__PULL_VOLUME_REQUEST__INIT;
    request.source = source;
    request.target = target;
    request.address = "self";
    request.like = like;
    request.keep_base = keep_base;
    stream_bytes = NO_STREAM;
    log_init("test", LOG_LEVEL_INFO);
    setenv("COVEY_TEST_LOG_TRANSFERS", "1", 1);
    log_hook(note_stream);
    const int status = world_call("PullVolume", &request.base, NULL);
    log_hook(NULL);
    log_init("test", LOG_LEVEL_WARN);
    OK(status);
    return stream_bytes;
}

static Volume *changed_snapshot(Volume *live, const char *id)
{
    Volume *taken = volume(live->pool, SNAPSHOT, id);
    write_text(live, "a", id);
    write_text(live, "../beside", id);
    OK(snapshot(live, taken));
    write_text(live, "a", "later");
    return taken;
}

static void has_state(const Volume *copied, const Volume *live, const char *text)
{
    has_text(copied, "a", text);
    shell(arena_printf(&w.arena, "cmp %s %s", file_of(copied, "bulk"), file_of(live, "bulk")));
}

static void delete_volume(Volume *one)
{
    OK(world_call("DeleteVolume", &one->base, NULL));
}

static void wait_for_no_snapshots(const Pool *pool)
{
    const int64_t until = time_mono_ms() + patience(30000);
    while (!nothing_left(pool, "snapshots")) {
        assert_true(time_mono_ms() < until);
        usleep(20000);
    }
}

static void wait_for_zfs_snapshots(const Pool *pool, size_t wanted)
{
    const int64_t until = time_mono_ms() + patience(30000);
    for (;;) {
        struct buf names = {0};
        size_t count = 0;
        OK(RUN(&names, &w.err, "zfs", "list", "-H", "-t", "snapshot", "-o", "name", "-r", pool->name));
        for (size_t i = 0; i < names.len; i++) {
            count += names.data[i] == '\n';
        }
        buf_free(&names);
        if (count == wanted) {
            return;
        }
        assert_true(time_mono_ms() < until);
        usleep(200000);
    }
}

static void test_differences(void **state)
{
    const char *driver = *state;
    NEEDS(driver);
    Pool *here = pool_of(driver), *there = pool_of(driver);
    there->name = arena_printf(&w.arena, "far-%s", driver);
    OK(world_call("CreatePool", &there->base, NULL));
    Volume *live = volume(here, CUSTOM, "live"), *copies[7];
    for (size_t i = 0; i < sizeof copies / sizeof(void *); i++) {
        copies[i] = volume(there, CUSTOM, arena_printf(&w.arena, "copy%zu", i));
    }
    OK(world_call("CreateVolume", &live->base, NULL));
    shell(arena_printf(&w.arena, "head -c %d /dev/urandom >%s", BULK_BYTES, file_of(live, "bulk")));
    Volume *first = changed_snapshot(live, "first");
    assert_true(pull(first, copies[0], NULL, true) > BULK_BYTES);
    has_state(copies[0], live, "first");
    assert_int_equal(count_in(there), 1);

    world_down(); /* bases survive a restart */
    world_up();
    Volume *second = changed_snapshot(live, "second");
    write_text(copies[0], "stray", "a change of the similar volume does not matter");
    assert_in_range(pull(second, copies[1], copies[0], true), 1, CHANGE_BYTES_MAX);
    has_state(copies[1], live, "second");
    has_text(copies[1], "../beside", "second");
    assert_int_not_equal(access(file_of(copies[1], "stray"), F_OK), 0);
    has_state(copies[0], live, "first");
    delete_volume(first);
    delete_volume(copies[0]);

    Volume *third = changed_snapshot(live, "third");
    assert_in_range(pull(third, copies[2], copies[1], true), 1, CHANGE_BYTES_MAX);
    has_state(copies[2], live, "third");
    delete_volume(copies[1]);
    if (str_eq(driver, "zfs")) { /* only the base and the origin of the volume remain */
        wait_for_zfs_snapshots(there, 2);
    }
    assert_in_range(pull(live, copies[3], copies[2], false), 1, CHANGE_BYTES_MAX); /* the last pass of a move */
    has_state(copies[3], live, "later");

    /* Without the source's base, a last pass compares files, and a series begins again: on btrfs by files. */
    delete_volume(third);
    Volume *fourth = changed_snapshot(live, "fourth");
    assert_true(pull(fourth, copies[4], copies[2], false) == NO_STREAM);
    has_state(copies[4], live, "fourth");
    const long long first_bytes = pull(fourth, copies[5], copies[2], true);
    assert_true(str_eq(driver, "btrfs") ? first_bytes == NO_STREAM : first_bytes > BULK_BYTES);
    has_state(copies[5], live, "fourth");

    /* A snapshot that was made from a similar one is sent with its own content. */
    Volume *filled = volume(here, SNAPSHOT, "filled");
    assert_true(pull(copies[3], filled, second, false) == NO_STREAM);
    pull(filled, copies[6], copies[5], true);
    has_state(copies[6], live, "later");

    Volume *const rest[] = {live, second, fourth, filled};
    for (size_t i = 0; i < sizeof rest / sizeof(void *); i++) {
        delete_volume(rest[i]);
    }
    for (size_t i = 2; i < sizeof copies / sizeof(void *); i++) {
        delete_volume(copies[i]);
    }
    wait_for_no_snapshots(here);
    wait_for_no_snapshots(there);
    OK(world_call("DeletePool", &there->base, NULL));
}

/* ---- instances ---- */

static void test_instance(void **state)
{
    const char *driver = *state;
    NEEDS(driver);
    Pool *pool = pool_of(driver);
    Spec *one = instance_in(pool, "c1"), *second = instance_in(pool, "c2");
    Volume *root = root_of(one), *saved = volume(pool, SNAPSHOT, "r1");
    for (int i = 0; i < 2; i++)
        OK(create(one, w.image));
    OK(start(one, NULL));
    write_text(root, "note", "before");
    OK(snapshot(root, saved)); /* while it runs */
    assert_int_equal(state_of(one)->status_code, 103);
    shell(arena_printf(&w.arena, "test ! -e %s/containers/c1/resting", w.dir));
    write_text(root, "note", "after");
    FAILS(STATUS_FAILED_PRECONDITION, "Instance is running", restore(root, saved));
    OK(copy_instance(saved, second));
    for (int i = 0; i < 2; i++)
        OK(copy_instance(saved, second));
    has_text(root_of(second), "note", "before");
    OK(start(second, NULL));
    OK(stop(second, true, -1));
    OK(stop(one, true, -1));
    OK(restore(root, saved));
    has_text(root, "note", "before");
    OK(start(one, NULL));
    OK(stop(one, true, -1));
    for (int i = 0; i < 2; i++) {
        OK(world_call("DeleteInstance", &one->base, NULL));
        OK(world_call("DeleteInstance", &second->base, NULL));
    }
    has_text(saved, "note", "before"); /* a snapshot outlives its volume */
    OK(world_call("DeleteVolume", &saved->base, NULL));
    WAIT_FOR(nothing_left(pool, "containers"));
}

/* A repeated request and the last pass of a move create the instance around a volume that has its data already. */
static void test_failed_creation(void **state)
{
    const char *driver = *state;
    NEEDS(driver);
    Pool *pool = pool_of(driver);
    Spec *one = instance_in(pool, "c1"), *other = instance_in(pool, "c2"), *fresh = instance_in(pool, "c3");
    OK(create(one, w.image));
    write_text(root_of(one), "note", "kept");
    other->volume = other->uuid = one->volume;
    FAILS(STATUS_ALREADY_EXISTS, "A volume of instance", create(other, w.image));
    one->uuid = instance_in(pool, "c1")->uuid; /* a recovery fills a root for an instance with another UUID */
    OK(create(one, w.image));
    has_text(root_of(one), "note", "kept");
    shell(arena_printf(&w.arena, "cd %s; mv logs logs.aside; touch logs", w.dir));
    assert_int_not_equal(create(one, w.image), STATUS_OK);
    assert_int_not_equal(create(fresh, w.image), STATUS_OK);
    shell(arena_printf(&w.arena, "cd %s; rm logs; mv logs.aside logs", w.dir));
    has_text(root_of(one), "note", "kept");
    OK(world_call("DeleteInstance", &one->base, NULL));
    OK(world_call("DeleteInstance", &fresh->base, NULL));
    WAIT_FOR(nothing_left(pool, "containers"));
}

/* An instance is a clone of its image if the driver can clone. The image is unpacked once, and that copy is removed
 * with the image. */
static void test_clone_of_image(void **state)
{
    const char *driver = *state;
    NEEDS(driver);
    Pool *pool = pool_of(driver);
    struct host_image_info info;
    Spec *one = instance_in(pool, "c1");
    bool cheap = driver__find(driver, &w.err)->cheap_snapshots;
    OK(upload(w.split_meta, w.split_root, NULL, &info));
    const char *unpacked = arena_printf(&w.arena, "%s/storage-pools/%s/images/%s", w.dir, pool->name, info.fingerprint);
    OK(create(one, info.fingerprint));
    assert_int_equal(access(unpacked, F_OK) == 0, cheap);
    if (cheap) {
        const char *note = arena_printf(&w.arena, "%s/rootfs/note", unpacked);
        Spec *second = instance_in(pool, "c2");
        OK(file_write_atomic(note, "unpacked once", 13, 0644, &w.err));
        OK(create(second, info.fingerprint));
        has_text(root_of(second), "note", "unpacked once");
        OK(world_call("DeleteInstance", &second->base, NULL));
    }
    OK(host_image_delete(w.host, info.fingerprint, &w.err));
    assert_int_equal(access(unpacked, F_OK), -1);
    OK(world_call("DeleteInstance", &one->base, NULL));
    host_image_info_free(&info);
}

/* Checks the number of RBD images that hold this unpacked image, and waits for the number of other images. */
static void has_images(Pool *pool, const char *fingerprint, int unpacked, int volumes)
{
    shell(arena_printf(&w.arena, "test \"$(rbd ls %s | grep -c ^%s%.40s)\" = %d", pool->name, CEPH_UNPACKED,
                       fingerprint, unpacked));
    wait_for_rbd_images(pool, volumes);
}

/* On ceph, all members clone one unpacked image. It is removed when the image is deleted, and its clones stay. */
static void test_image_of_all(void **state)
{
    const char *driver = *state;
    NEEDS(driver);
    Pool *pool = pool_of(driver);
    struct host_image_info info;
    Spec *one = instance_in(pool, "c1"), *second = instance_in(pool, "c2");
    OK(upload(w.split_meta, w.split_root, NULL, &info));
    const char *path = arena_printf(&w.arena, "%s/storage-pools/%s/images/%s", w.dir, pool->name, info.fingerprint);
    OK(create(one, info.fingerprint));
    has_images(pool, info.fingerprint, 1, 1);
    shell(arena_printf(&w.arena, "rm -r %s", path)); /* as on a member that has not unpacked it */
    OK(create(second, info.fingerprint));
    has_images(pool, info.fingerprint, 1, 2);
    shell(arena_printf(&w.arena, "cd %s/storage-pools/%s/containers && diff -r --exclude='instance.*' %s %s", w.dir,
                       pool->name, one->volume, second->volume));

    const struct pool at = {.host = w.host, .spec = pool};
    struct ceph_disk late = {.mount.type = "ext4"};
    ceph__unpacked(&at, path, "ext4", &late);
    ceph__name(&late.image, "covey-late"); /* another member was faster */
    shell(arena_printf(&w.arena, "rbd create --size 1M %s", late.image.path));
    OK(ceph__publish(&at, &late, path, &w.err));
    has_images(pool, info.fingerprint, 1, 2);

    Pool *told = pool_of(driver);
    pool_key(told, "volatile.ceph.image", info.fingerprint);
    for (int i = 0; i < 2; i++)
        OK(world_call("UpdatePool", &told->base, NULL));
    has_images(pool, info.fingerprint, 0, 3); /* kept for its clones */
    OK(start(second, NULL));
    OK(stop(second, true, -1));
    OK(world_call("DeleteInstance", &one->base, NULL));
    OK(world_call("DeleteInstance", &second->base, NULL));
    has_images(pool, info.fingerprint, 0, 0);
    host_image_info_free(&info);
}

/* ---- limits ---- */

static void test_size(void **state)
{
    const char *driver = *state;
    NEEDS(driver);
    Pool *pool = pool_of(driver);
    Volume *one = volume(pool, CUSTOM, "small");
    one->size = 20 << 20;
    OK(world_call("CreateVolume", &one->base, NULL));
    ProtobufCMessage *response = NULL;
    OK(world_call("GetVolumeUsage", &one->base, &response));
    if (((const Covey__Internal__V1__VolumeUsage *)(const void *)response)->used < 0) {
        one->size = 30 << 20; /* `dir` without project quotas ignores the size, as at creation */
        OK(world_call("ResizeVolume", &one->base, NULL));
        OK(world_call("DeleteVolume", &one->base, NULL));
        return;
    }
    const char *fill =
        arena_printf(&w.arena, "dd if=/dev/urandom of=%s bs=1M count=30 conv=fsync 2>/dev/null", file_of(one, "big"));
    shell(arena_printf(&w.arena, "! %s && sync -f %s", fill, file_of(one, "big")));
    OK(world_call("GetVolumeUsage", &one->base, &response));
    const Covey__Internal__V1__VolumeUsage *usage = (const void *)response;
    assert_in_range(usage->used, 10 << 20, 21 << 20); /* ZFS may exceed it by one block */
    assert_int_equal(usage->total, 20 << 20);
    one->size = 1 << 20;
    FAILS(STATUS_FAILED_PRECONDITION, "more than a size of", world_call("ResizeVolume", &one->base, NULL));
    one->size = 60 << 20;
    OK(world_call("ResizeVolume", &one->base, NULL));
    shell(fill);
    if (str_eq(driver, "lvm")) { /* a crash has left the device larger than its file system */
        shell(arena_printf(&w.arena, "lvextend --size 120m $(findmnt -no SOURCE %s)", file_of(one, "")));
        one->size = 120 << 20;
        OK(world_call("ResizeVolume", &one->base, NULL));
        shell(arena_printf(&w.arena, "fallocate -l 50M %s", file_of(one, "more")));
    }
    one->size = 0;
    OK(world_call("ResizeVolume", &one->base, NULL));
    OK(world_call("DeleteVolume", &one->base, NULL));

    Volume *decimal = volume(pool, CUSTOM, "decimal");
    decimal->size = 100LL * 1000 * 1000; /* not a multiple of the sector size */
    OK(world_call("CreateVolume", &decimal->base, NULL));
    OK(world_call("DeleteVolume", &decimal->base, NULL));
}

/* ---- pools that are mounted ---- */

/* Simulates a reboot of the host. */
static void start_again(const char *driver, const Pool *pool)
{
    host_pools_down(w.host);
    world_down();
    shell(arena_printf(&w.arena, "! grep -q %s/storage-pools/%s /proc/mounts", w.dir, pool->name));
    if (str_eq(driver, "zfs"))
        shell(arena_printf(&w.arena, "! zpool list %s 2>/dev/null", pool->name));
    world_up();
}

static void space(Pool *pool, uint64_t *total)
{
    ProtobufCMessage *response = NULL;
    OK(world_call("GetPoolResources", &pool->base, &response));
    *total = ((Covey__V1__StoragePoolResources *)response)->space->total;
}

static void test_mounts(void **state)
{
    const char *driver = *state;
    NEEDS(driver);
    Pool *pool = pool_of(driver), *bigger = pool_spec(pool->name, driver, NULL);
    const char *folder = arena_printf(&w.arena, "%s/storage-pools/%s", w.dir, pool->name);
    Volume *one = volume(pool, CUSTOM, "m1"), *late = volume(pool, CUSTOM, "m2");
    OK(world_call("CreateVolume", &one->base, NULL));
    write_text(one, "a", "stays");
    OK(copy(one, late));
    const size_t all = count_in(pool); /* including images that earlier tests left */

    /* Unfinished volumes are removed at startup, and a finished one that was not yet renamed takes its place. */
    shell(arena_printf(&w.arena, "mkdir %s/custom/.tmp-1234 && mv %s/custom/m2 %s/custom/.next-m2", folder, folder,
                       folder));
    start_again(driver, pool);
    assert_int_equal(count_in(pool), all);
    has_text(one, "a", "stays");
    has_text(late, "a", "stays");
    WAIT_FOR(access(arena_printf(&w.arena, "%s/custom/.tmp-1234", folder), F_OK) < 0);

    uint64_t before, after;
    space(pool, &before);
    const bool is_btrfs = str_eq(driver, "btrfs");
    pool_key(bigger, "size", is_btrfs ? "400MiB" : "1400MiB");
    for (int i = 0; i < 2; i++)
        OK(world_call("UpdatePool", &bigger->base, NULL));
    after = before;
    /* ZFS uses the new space a moment later, and its total varies by some kilobytes until then. */
    WAIT_FOR((space(pool, &after), after > before + (50 << 20)));
    if (is_btrfs) { /* minus the space for metadata */
        assert_in_range(before, (200 << 20) + 1, 300 << 20);
        assert_in_range(after, (300 << 20) + 1, 400 << 20);
    } else /* minus the driver's overhead */
        assert_in_range(after - before, 200 << 20, 400 << 20);
    FAILS(STATUS_INVALID_ARGUMENT, "can only grow", world_call("UpdatePool", &pool->base, NULL));
    OK(world_call("DeleteVolume", &one->base, NULL));
    OK(world_call("DeleteVolume", &late->base, NULL));
}

/* ---- volumes that cannot be mounted; tool__run_for is wrapped (server/agent/agent.cmake) ---- */

static const char *_Atomic failing_mounts; /* a part of their mount points, or NULL */
static atomic_bool next_mount_is_slow;

typeof(tool__run_for) __real_tool__run_for, __wrap_tool__run_for;

static bool mounts_at(const char *const argv[], const char *part)
{
    size_t last = 0;
    while (argv[last + 1] != NULL)
        last++;
    return str_eq(argv[0], "mount") && part != NULL && strstr(argv[last], part) != NULL;
}

int __wrap_tool__run_for(const char *const argv[], const char *input, struct buf *out, int64_t ms, struct error *err)
{
    if (mounts_at(argv, failing_mounts))
        return error_set(err, STATUS_INTERNAL, "mount: bad superblock");
    if (mounts_at(argv, "/rootfs") && atomic_exchange(&next_mount_is_slow, false))
        sleep(1);
    return __real_tool__run_for(argv, input, out, ms, err);
}

static void test_reason_of_tool(void **state)
{
    FAILS(STATUS_FAILED_PRECONDITION, "No such file", RUN(NULL, &w.err, "resize2fs", "/dev/absent"));
}

static int do_nothing(void *ud, const char *path, struct error *err)
{
    return STATUS_OK;
}

#define NOT_MOUNTED(call) FAILS(STATUS_FAILED_PRECONDITION, "Failed to mount the volume", call)

/* Such a volume never appears empty. Each use tries the mount again, and a restore or a deletion needs none. */
static void test_failed_mount(void **state)
{
    const char *driver = *state;
    NEEDS(driver);
    Pool *pool = pool_of(driver), *other = pool_spec("default", "dir", NULL);
    Spec *instance = instance_in(pool, "c1"), *second = instance_in(other, "c2");
    Volume *one = volume(pool, CUSTOM, "f1"), *lost = volume(pool, CUSTOM, "f2"),
           *restored = volume(pool, CUSTOM, "f3"), *saved = volume(pool, SNAPSHOT, "f4"),
           *elsewhere = volume(other, CUSTOM, "f5");
    OK(create(instance, w.image));
    OK(world_call("CreateVolume", &one->base, NULL));
    write_text(one, "a", "stays");
    OK(copy(one, lost));
    OK(copy(one, restored));
    OK(snapshot(restored, saved));
    Volume *all[] = {root_of(instance), one, lost, restored, saved};
    for (size_t i = 0; i < sizeof all / sizeof(void *); i++)
        shell(arena_printf(&w.arena, "umount %s", file_of(all[i], "")));
    failing_mounts = "/rootfs";
    if (!str_eq(driver, "ceph"))
        start_again(driver, pool);

    NOT_MOUNTED(volumes__read(w.host, one, do_nothing, NULL, &w.err));
    NOT_MOUNTED(volumes__still(w.host, saved, do_nothing, NULL, &w.err));
    NOT_MOUNTED(copy(one, elsewhere));
    NOT_MOUNTED(snapshot(one, volume(pool, SNAPSHOT, "f6")));
    NOT_MOUNTED(restore(restored, saved));
    NOT_MOUNTED(world_call("ResizeVolume", &one->base, NULL));
    NOT_MOUNTED(copy_instance(root_of(instance), second));
    NOT_MOUNTED(start(instance, NULL));
    if (str_eq(driver,
               "ceph")) /* its description is in the file system, and the leader deletes a volume that has none */
        NOT_MOUNTED(world_call("GetVolumeDescription", &one->base, NULL));
    OK(world_call("GetVolumeUsage", &lost->base, NULL)); /* the leader asks this before a deletion */
    OK(world_call("DeleteVolume", &lost->base, NULL));
    OK(world_call("DeleteInstance", &instance->base, NULL));

    failing_mounts = "/f3/rootfs";
    if (str_eq(driver, "lvm"))
        shell(arena_printf(&w.arena, "lvchange --activate n $(head -n 1 %s)", file_of(one, "../" OWN_MARK)));
    OK(volumes__read(w.host, one, do_nothing, NULL, &w.err));
    has_text(one, "a", "stays");
    OK(volumes__read(w.host, saved, do_nothing, NULL, &w.err));
    OK(restore(restored, saved));
    has_text(restored, "a", "stays");
    failing_mounts = NULL;
    OK(world_call("DeleteVolume", &one->base, NULL));
    OK(world_call("DeleteVolume", &restored->base, NULL));
    OK(world_call("DeleteVolume", &saved->base, NULL));
    WAIT_FOR(nothing_left(pool, "custom") && nothing_left(pool, "containers") && nothing_left(pool, "snapshots"));
    wait_for_rbd_images(pool, 0);
}

static void *open_pool(void *spec)
{
    struct pool pool;
    pool__open(w.host, spec, &pool, ERROR_IGNORED);
    pool__close(&pool);
    return NULL;
}

/* A request that arrives while another one mounts the pool waits until the pool's volumes are ready. */
static void test_slow_mount(void **state)
{
    const char *driver = *state;
    NEEDS(driver);
    Pool *pool = pool_of(driver);
    Volume *one = volume(pool, CUSTOM, "slow");
    pthread_t first;
    OK(world_call("CreateVolume", &one->base, NULL));
    write_text(one, "a", "stays");
    shell(arena_printf(&w.arena, "cd %s/storage-pools/%s/custom && mv slow .next-slow", w.dir, pool->name));
    start_again(driver, pool);
    next_mount_is_slow = true;
    assert_int_equal(pthread_create(&first, NULL, open_pool, pool), 0);
    WAIT_FOR(!next_mount_is_slow);
    const int status = volumes__read(w.host, one, do_nothing, NULL, ERROR_IGNORED);
    pthread_join(first, NULL);
    assert_int_equal(status, STATUS_OK);
    has_text(one, "a", "stays");
    OK(world_call("DeleteVolume", &one->base, NULL));
}

/* After a reboot, the volume is unmounted but still locked. It can be released to another member anyway. */
static void test_release(void **state)
{
    const char *driver = *state;
    NEEDS(driver);
    Pool *pool = pool_of(driver);
    Volume *one = volume(pool, CUSTOM, "given");
    OK(world_call("CreateVolume", &one->base, NULL));
    write_text(one, "a", "stays");
    const char *lock =
        arena_printf(&w.arena, "rbd lock ls %s/$(rbd image-meta get %s/covey-volumes custom/given | cut -d' ' -f1)",
                     pool->name, pool->name);
    shell(arena_printf(&w.arena, "%s | grep -q covey- && umount %s", lock, file_of(one, "")));
    OK(world_call("ReleaseVolume", &one->base, NULL));
    shell(arena_printf(&w.arena, "! %s | grep covey-", lock));
    assert_int_equal(access(file_of(one, ""), F_OK), -1);
    OK(world_call("GetVolumeUsage", &one->base, NULL)); /* any use attaches it again */
    has_text(one, "a", "stays");
    OK(world_call("DeleteVolume", &one->base, NULL));
}

/* A fenced member cannot unmap a device while a process uses its file system. The next mount needs a new device. */
static void test_fenced_device(void **state)
{
    const char *driver = *state;
    NEEDS(driver);
    Pool *pool = pool_of(driver);
    Volume *one = volume(pool, CUSTOM, "fenced");
    OK(world_call("CreateVolume", &one->base, NULL));
    write_text(one, "a", "before");
    const int user = open(file_of(one, "a"), O_RDONLY | O_CLOEXEC);
    assert_int_equal(syncfs(user), 0);
    shell(arena_printf(
        &w.arena,
        "set -e; pool=%s root=%s; image=$pool/$(rbd image-meta get $pool/covey-volumes custom/fenced | cut -d' ' -f1);"
        " number=$(findmnt -nvo SOURCE $root | tr -dc 0-9); umount --lazy $root;"
        " ceph osd blocklist add $(cat /sys/bus/rbd/devices/$number/client_addr);"
        " rbd lock rm $image $(rbd lock ls $image | grep covey- | (read locker id rest; echo $id $locker));"
        " other=$(rbd device map -o noshare $image); mount $other $root; printf after >$root/rootfs/a;"
        " umount $root; rbd device unmap $other",
        pool->name, file_of(one, "")));
    FAILS(STATUS_FAILED_PRECONDITION, "outdated device", world_call("GetVolumeUsage", &one->base, NULL));
    close(user);
    OK(world_call("GetVolumeUsage", &one->base, NULL));
    has_text(one, "a", "after");
    OK(world_call("DeleteVolume", &one->base, NULL));
}

/* An operation that fails in a full pool leaves nothing behind. */
static void finds_no_room(int status, Volume *made)
{
    if (status) {
        assert_int_equal(status, STATUS_RESOURCE_EXHAUSTED);
        assert_non_null(strstr(w.err.text, "No space left"));
    } else
        OK(world_call("DeleteVolume", &made->base, NULL));
}

/* A full pool reports that it is full, loses nothing, and has space again after a file or a volume is deleted. */
static void test_full(void **state)
{
    const char *driver = *state;
    NEEDS(driver);
    Pool *pool = pool_spec("full", driver, NULL);
    pool_key(pool, "size", "120MiB"); /* ZFS reserves half of it */
    OK(world_call("CreatePool", &pool->base, NULL));
    Volume *one = volume(pool, CUSTOM, "v1"), *other = volume(pool, CUSTOM, "v2"), *new = volume(pool, CUSTOM, "v3"),
           *copied = volume(pool, CUSTOM, "v4"), *saved = volume(pool, SNAPSHOT, "s1");
    Spec *late = instance_in(pool, "c9"), *later = instance_in(pool, "c10");
    const char *fill = arena_printf(&w.arena, "dd if=/dev/urandom of=%s bs=64k 2>/dev/null; sync -f %s",
                                    file_of(one, "big"), file_of(one, "")),
               *settle = arena_printf(&w.arena, str_eq(driver, "btrfs") ? "btrfs filesystem sync %s" : "sync -f %s",
                                      file_of(one, "")); /* otherwise btrfs frees a volume's data half a minute later */
    OK(world_call("CreateVolume", &one->base, NULL));
    OK(world_call("CreateVolume", &other->base, NULL));
    write_text(one, "a", "stays");
    shell(arena_printf(&w.arena, "dd if=/dev/urandom of=%s bs=1M count=12 2>/dev/null", file_of(other, "big")));
    shell(fill);
    FAILS(STATUS_RESOURCE_EXHAUSTED, "No space left", create(late, w.image));
    finds_no_room(snapshot(one, saved), saved);
    finds_no_room(copy(one, copied), copied);
    finds_no_room(world_call("CreateVolume", &new->base, NULL), new);
    has_text(one, "a", "stays");
    assert_int_equal(count_in(pool), 2);
    OK(world_call("DeleteVolume", &other->base, NULL));
    WAIT_FOR((shell(settle), create(late, w.image) == STATUS_OK));
    shell(fill);
    OK(world_call("DeleteInstance", &late->base, NULL));
    shell(arena_printf(&w.arena, "rm %s && sync -f %s", file_of(one, "big"), file_of(one, "a")));
    WAIT_FOR((shell(settle), create(later, w.image) == STATUS_OK));
    OK(world_call("DeleteInstance", &later->base, NULL));
    OK(world_call("DeleteVolume", &one->base, NULL));
    OK(world_call("DeletePool", &pool->base, NULL));
}

/* The sources of btrfs pools (a device, a new directory, a subvolume), and subvolumes nested in volumes. */
static void test_places(void **state)
{
    const char *driver = "btrfs";
    NEEDS(driver);
    char *mounted = arena_printf(&w.arena, "%s-disk", w.dir), *image = arena_printf(&w.arena, "%s.img", mounted);
    char device[64];
    struct process_result result;
    const char *const attach[] = {"losetup", "--find", "--show", image, NULL};
    shell(arena_printf(&w.arena, "truncate -s 200M %s", image));
    OK(process_run(attach, NULL, NULL, 4096, 10000, &result, &w.err));
    snprintf(device, sizeof(device), "%.*s", (int)strcspn(result.out.data, "\n"), result.out.data);
    process_result_free(&result);
    Pool *pool = pool_spec("disk", driver, device);
    ProtobufCMessage *response = NULL;
    for (int i = 0; i < 2; i++)
        OK(world_call("CreatePool", &pool->base, &response));
    const Covey__Internal__V1__PoolResponse *made = (const void *)response;
    assert_int_equal(strlen(made->config[0]->value), 36); /* its UUID, because device names can change */
    Pool *kept = pool_spec("disk", driver, made->config[0]->value), *wrong = pool_spec("wrong", driver, device);
    FAILS(STATUS_FAILED_PRECONDITION, "existing filesystem", world_call("CreatePool", &wrong->base, NULL));
    Volume *one = volume(kept, CUSTOM, "v1"), *saved = volume(kept, SNAPSHOT, "s1");
    OK(world_call("CreateVolume", &one->base, NULL));
    const char *sub = file_of(one, "sub");
    shell(arena_printf(&w.arena,
                       "btrfs -q subvolume create %s && btrfs -q subvolume create %s/deeper && echo deep >%s/f &&"
                       " btrfs property set %s ro true",
                       sub, sub, sub, sub));
    OK(snapshot(one, saved));
    has_text(saved, "sub/f", "deep\n");
    assert_int_equal(access(file_of(saved, "sub/f"), W_OK), -1);
    /* copied file by file, without loss */
    Volume *elsewhere = volume(pool_spec("default", "dir", NULL), CUSTOM, "subs");
    OK(copy(one, elsewhere));
    has_text(elsewhere, "sub/f", "deep\n");
    OK(world_call("DeleteVolume", &elsewhere->base, NULL));
    elsewhere = volume(pool_of(driver), CUSTOM, "subs"); /* on btrfs the subvolumes are preserved */
    OK(copy(saved, elsewhere));
    has_text(elsewhere, "sub/f", "deep\n");
    assert_int_equal(access(file_of(elsewhere, "sub/f"), W_OK), -1);
    shell(arena_printf(&w.arena, "btrfs subvolume show %s >/dev/null", file_of(elsewhere, "sub")));
    OK(world_call("DeleteVolume", &elsewhere->base, NULL));
    OK(world_call("DeleteVolume", &one->base, NULL));
    OK(world_call("DeleteVolume", &saved->base, NULL));
    OK(world_call("DeletePool", &kept->base, NULL));

    shell(arena_printf(&w.arena, "mkdir %s && mount %s %s && btrfs -q subvolume create %s/given", mounted, device,
                       mounted, mounted));
    const char *const places[] = {"given", "new"};
    for (int i = 0; i < 2; i++) {
        Pool *folder = pool_spec("folder", driver, arena_printf(&w.arena, "%s/%s", mounted, places[i]));
        OK(world_call("CreatePool", &folder->base, NULL));
        Volume *in = volume(folder, CUSTOM, "v1");
        OK(world_call("CreateVolume", &in->base, NULL));
        OK(snapshot(in, volume(folder, SNAPSHOT, "s1")));
        OK(world_call("DeleteVolume", &in->base, NULL));
        OK(world_call("DeleteVolume", &volume(folder, SNAPSHOT, "s1")->base, NULL));
        OK(world_call("DeletePool", &folder->base, NULL));
    }
    Pool *plain = pool_spec("folder", driver, "/tmp");
    FAILS(STATUS_INVALID_ARGUMENT, "isn't on a btrfs", world_call("CreatePool", &plain->base, NULL));
    shell(arena_printf(&w.arena, "umount %s && losetup -d %s && rmdir %s && rm %s", mounted, device, mounted, image));

    /* A pool whose disk is missing can still be deleted. Its volumes may come back, so the error is not "not found". */
    FAILS(STATUS_FAILED_PRECONDITION, "is missing", world_call("CreateVolume", &one->base, NULL));
    FAILS(STATUS_FAILED_PRECONDITION, "is missing", world_call("GetVolumeUsage", &one->base, NULL));
    OK(world_call("DeletePool", &kept->base, NULL));
    assert_int_equal(access(arena_printf(&w.arena, "%s/storage-pools/disk", w.dir), F_OK), -1);
}

static const char *loop_device(const char *image)
{
    struct process_result result;
    const char *const attach[] = {"losetup", "--find", "--show", image, NULL};
    shell(arena_printf(&w.arena, "truncate -s 200M %s", image));
    OK(process_run(attach, NULL, NULL, 4096, 10000, &result, &w.err));
    const char *device =
        arena_printf(&w.arena, "%.*s", (int)strcspn(result.out.data, "\n"), (const char *)result.out.data);
    process_result_free(&result);
    return device;
}

static void use_and_delete(Pool *pool)
{
    char id[37], snapshot_id[37]; /* IDs are used once, and a pool of this name may have existed */
    uuid_new(id);
    uuid_new(snapshot_id);
    Volume *one = volume(pool, CUSTOM, id), *saved = volume(pool, SNAPSHOT, snapshot_id);
    for (int i = 0; i < 2; i++)
        OK(world_call("CreatePool", &pool->base, NULL));
    OK(world_call("CreateVolume", &one->base, NULL));
    OK(snapshot(one, saved));
    OK(world_call("DeleteVolume", &one->base, NULL));
    OK(world_call("DeleteVolume", &saved->base, NULL));
    OK(world_call("DeletePool", &pool->base, NULL));
}

/* The pool still has its volume after a reboot. */
static void start_with_volume(Pool *pool)
{
    Volume *one = volume(pool, CUSTOM, "stays");
    OK(world_call("CreateVolume", &one->base, NULL));
    write_text(one, "a", "stays");
    start_again(pool->driver, pool);
    assert_int_equal(count_in(pool), 1);
    has_text(one, "a", "stays");
    OK(world_call("DeleteVolume", &one->base, NULL));
}

/* The sources of zfs pools: a device, a new or existing dataset, or the administrator's pool. Existing ones are kept.
 */
static void test_zfs_places(void **state)
{
    const char *driver = "zfs", *image = arena_printf(&w.arena, "%s-disk.img", w.dir);
    NEEDS(driver);
    const char *device = loop_device(image);
    Pool *pool = pool_spec("disk", driver, device), *wrong = pool_spec("wrong", driver, device);
    ProtobufCMessage *response = NULL;
    OK(world_call("CreatePool", &pool->base, &response));
    assert_string_equal(((const Covey__Internal__V1__PoolResponse *)response)->config[0]->value, "disk");
    FAILS(STATUS_FAILED_PRECONDITION, "", world_call("CreatePool", &wrong->base, NULL));
    pool = pool_spec("disk", driver, "disk"); /* the source that the answer gave */
    start_with_volume(pool);
    use_and_delete(pool);
    shell("! zpool list disk 2>/dev/null");

    shell(arena_printf(&w.arena, "zpool create -f -m none covey-given %s && zfs create covey-given/one", device));
    wrong = pool_spec("wrong", driver, "covey-given");
    FAILS(STATUS_FAILED_PRECONDITION, "is not empty", world_call("CreatePool", &wrong->base, NULL));
    pool = pool_spec("given", driver, "covey-given/one");
    OK(world_call("CreatePool", &pool->base, NULL));
    start_with_volume(pool);
    use_and_delete(pool);
    use_and_delete(pool_spec("given", driver, "covey-given/new"));
    shell("zfs list covey-given/one && ! zfs list covey-given/new 2>/dev/null && zfs destroy covey-given/one");
    use_and_delete(pool_spec("given", driver, "covey-given"));
    shell("zpool destroy covey-given");
    wrong = pool_spec("wrong", driver, "covey-given");
    FAILS(STATUS_INVALID_ARGUMENT, "does not exist", world_call("CreatePool", &wrong->base, NULL));
    shell(arena_printf(&w.arena, "losetup -d %s && rm %s", device, image));
}

/* When a member leaves its cluster, its ceph volumes are immediately available to others. This clears the host, so it
 * must be the last test. */
static void test_leave(void **state)
{
    const char *driver = *state;
    NEEDS(driver);
    Pool *pool = pool_spec("left", driver, NULL);
    Volume *one = volume(pool, CUSTOM, "stays");
    one->size = 20 << 20;
    OK(world_call("CreatePool", &pool->base, NULL));
    OK(world_call("CreateVolume", &one->base, NULL));
    shell("rbd image-meta set left/covey-volumes member.other 2");
    Covey__Internal__V1__LeaveRequest request = COVEY__INTERNAL__V1__LEAVE_REQUEST__INIT;
    request.pools = &pool;
    request.n_pools = 1;
    host_clear(w.host, &request);
    shell("i=$(rbd ls left | grep -v volumes) && test -n \"$i\" && test -z \"$(rbd lock ls left/$i)\" &&"
          " rbd image-meta get left/covey-volumes custom/stays && ceph osd pool rm left left "
          "--yes-i-really-really-mean-it");
    assert_int_equal(access(arena_printf(&w.arena, "%s/storage-pools/left", w.dir), F_OK), -1);
}

/* ---- set-up ---- */

/* `size` is that of the root device, or NULL. */
static Spec *machine_in(Pool *pool, const char *name, const char *size)
{
    Spec *spec = instance_in(pool, name);
    spec->type = "virtual-machine";
    spec->n_devices = 0;
    spec_device(spec, "root",
                arena_printf(&w.arena, "type=disk,path=/,pool=%s%s%s", pool->name, size != NULL ? ",size=" : "",
                             size != NULL ? size : ""));
    return spec;
}

/* Checks the size of the disk, that it is sparse, that it could be filled, and that it begins with the image's data. */
static void has_disk(const Volume *of, int64_t bytes)
{
    struct stat st;
    struct statvfs fs;
    char first = 0;
    int fd = -1;
    OK(machine_volume__open_disk(file_of(of, ".."), false, &fd, &w.err));
    assert_int_equal(fstat(fd, &st) | fstatvfs(fd, &fs), 0);
    assert_int_equal(read(fd, &first, 1), 1);
    close(fd);
    assert_int_equal(st.st_size, bytes);
    assert_in_range(st.st_blocks, 1, 4096);
    assert_int_equal(first, 'x');
    assert_true(!driver__find(of->pool->driver, &w.err)->sized || (int64_t)(fs.f_bavail * fs.f_frsize) > bytes);
}

static void test_machine(void **state)
{
    const int64_t mib = 1 << 20;
    NEEDS(*state);
    Pool *pool = pool_of(*state), *other = pool_spec("default", "dir", NULL);
    struct host_image_info image = {0};
    const char *disk = arena_printf(&w.arena, "%s/disk.qcow2", w.dir);
    shell(arena_printf(&w.arena, "cd %s; printf x >raw; truncate -s 8M raw; qemu-img convert -O qcow2 raw %s", w.dir,
                       disk));
    OK(upload(w.split_meta, disk, NULL, &image));
    assert_true(image.machine);
    FAILS(STATUS_INVALID_ARGUMENT, "more than the root disk's size",
          machine_roots__create(w.host, machine_in(pool, "tiny", "4MiB"), image.fingerprint, &w.err));

    Spec *spec = machine_in(pool, "v1", "64MiB");
    OK(machine_roots__create(w.host, spec, image.fingerprint, &w.err));
    Volume *root = root_of(spec), *before = volume(pool, SNAPSHOT, "before-growth");
    before->machine = true;
    has_disk(root, 64 * mib);
    int nvram = -1;
    OK(machine_volume__open_file(file_of(root, ".."), MACHINE_NVRAM_NAME, &nvram, &w.err));
    assert_int_equal(write(nvram, "variables", 9), 9);
    close(nvram);
    OK(snapshot(root, before));

    spec->devices = machine_in(pool, "v1", "1536MiB")->devices;
    OK(volumes__root_limit(w.host, spec, &w.err));
    has_disk(root, 1536 * mib);
    spec->devices = machine_in(pool, "v1", "1GiB")->devices;
    FAILS(STATUS_FAILED_PRECONDITION, "cannot be made smaller", volumes__root_limit(w.host, spec, &w.err));

    /* Without a size of its own, a copy in another pool and back still gets enough space for its disk. */
    Spec *away = machine_in(other, "v2", NULL), *back = machine_in(pool, "v3", NULL);
    OK(volumes__copy_instance(w.host, root, NULL, away, &w.err));
    OK(volumes__copy_instance(w.host, root_of(away), NULL, back, &w.err));
    OK(volumes__root_limit(w.host, back, &w.err));
    has_disk(root_of(back), 1536 * mib);
    has_text(root_of(back), MACHINE_NVRAM_NAME, "variables");

    OK(restore(root, before));
    has_disk(root, 64 * mib);
    has_text(root, MACHINE_NVRAM_NAME, "variables");
    delete_volume(before);
    Spec *const all[] = {spec, away, back};
    for (size_t i = 0; i < 3; i++) {
        OK(world_call("DeleteInstance", &all[i]->base, NULL));
    }
    OK(host_image_delete(w.host, image.fingerprint, &w.err));
    host_image_info_free(&image);
}

static void is_tuned_for_small_writes(const Volume *of)
{
    struct stat st;
    unsigned flags = 0;
    int fd = -1;
    OK(machine_volume__open_disk(file_of(of, ".."), false, &fd, &w.err));
    if (str_eq(of->pool->driver, "zfs")) {
        assert_int_equal(fstat(fd, &st), 0);
        assert_int_equal(st.st_blksize, 16 << 10);
    } else {
        assert_int_equal(ioctl(fd, FS_IOC_GETFLAGS, &flags), 0);
        assert_true(flags & FS_NOCOW_FL);
    }
    close(fd);
}

/* New disks, their clones, and copies from another pool have no copy-on-write on btrfs, and small records on ZFS. */
static void test_disk_settings(void **state)
{
    NEEDS(*state);
    Pool *pool = pool_of(*state), *other = pool_spec("default", "dir", NULL);
    Volume *const all[] = {volume(pool, CUSTOM, "new-disk"), volume(pool, SNAPSHOT, "cloned-disk"),
                           volume(pool, CUSTOM, "copied-disk"), volume(other, CUSTOM, "foreign-disk")};
    for (size_t i = 0; i < 4; i++) {
        all[i]->block = true;
        all[i]->size = 8 << 20;
    }
    OK(world_call("CreateVolume", &all[0]->base, NULL));
    OK(snapshot(all[0], all[1]));
    OK(world_call("CreateVolume", &all[3]->base, NULL));
    OK(copy(all[3], all[2]));
    for (size_t i = 0; i < 4; i++) {
        if (all[i]->pool == pool) {
            is_tuned_for_small_writes(all[i]);
        }
        delete_volume(all[i]);
    }
    Spec *machine = machine_in(pool, "empty", "64MiB");
    OK(machine_roots__create(w.host, machine, "", &w.err));
    is_tuned_for_small_writes(root_of(machine));
    OK(world_call("DeleteInstance", &machine->base, NULL));
}

static int setup(void **state)
{
    signal(SIGPIPE, SIG_IGN); /* as in the daemon: a helper that ends early closes its pipe */
    if (world_setup(state))
        return -1;
    for (size_t i = 0; i < DRIVERS_MAX && drivers[i][0] && geteuid() == 0; i++)
        if (can(drivers[i]))
            OK(world_call("CreatePool", &pool_of(drivers[i])->base, NULL));
    return 0;
}

static int teardown(void **state)
{
    for (size_t i = 0; i < DRIVERS_MAX && drivers[i][0] && w.channel; i++)
        if (can(drivers[i]) && world_call("DeletePool", &pool_of(drivers[i])->base, NULL))
            print_error("pool of %s: %s\n", drivers[i], w.err.text);
    if (geteuid() == 0) /* clean up after failed tests */
        shell(arena_printf(&w.arena,
                           "for m in $(awk '$2 ~ \"^%s\" {print $2}' /proc/mounts | sort -r); do umount -l $m; done;"
                           " for d in $(losetup -n -O NAME,BACK-FILE | awk '$2 ~ \"^%s\" {print $1}'); do losetup -d "
                           "$d; done; rm -rf %s-disk*",
                           w.dir, w.dir, w.dir));
    return world_teardown(state);
}

#define ON(test, number, driver)                                                                                       \
    {                                                                                                                  \
#test ": " driver, test, NULL, NULL, drivers[number]                                                           \
    }
#define OVER_OWN(test) ON(test, 0, "dir"), ON(test, 1, "btrfs"), ON(test, 2, "lvm"), ON(test, 3, "zfs")
#define OVER(test) OVER_OWN(test), ON(test, 4, "ceph")

int main(int argc, char **argv)
{
    if (argc > 1) /* a pattern, as "*lvm*" */
        cmocka_set_test_filter(only = argv[1]);
    snprintf(drivers[0], sizeof(drivers[0]), "dir");
    snprintf(drivers[1], sizeof(drivers[1]), "btrfs");
    snprintf(drivers[2], sizeof(drivers[2]), "lvm");
    snprintf(drivers[3], sizeof(drivers[3]), "zfs");
    snprintf(drivers[4], sizeof(drivers[4]), "ceph");
    const struct CMUnitTest tests[] = {
        OVER(test_custom),
        OVER(test_raw_disk),
        OVER(test_read),
        OVER(test_other_pool),
        ON(test_differences, 1, "btrfs"),
        ON(test_differences, 3, "zfs"),
        OVER(test_instance),
        OVER(test_failed_creation),
        OVER_OWN(test_clone_of_image),
        ON(test_image_of_all, 4, "ceph"),
        OVER(test_size),
        OVER(test_machine),
        ON(test_disk_settings, 1, "btrfs"),
        ON(test_disk_settings, 3, "zfs"),
        ON(test_mounts, 1, "btrfs"),
        ON(test_mounts, 3, "zfs"),
        ON(test_failed_mount, 2, "lvm"),
        ON(test_failed_mount, 3, "zfs"),
        ON(test_failed_mount, 4, "ceph"),
        ON(test_slow_mount, 2, "lvm"),
        ON(test_slow_mount, 3, "zfs"),
        ON(test_release, 4, "ceph"),
        ON(test_fenced_device, 4, "ceph"),
        ON(test_full, 1, "btrfs"),
        ON(test_full, 3, "zfs"),
        cmocka_unit_test(test_reason_of_tool),
        cmocka_unit_test(test_places),
        cmocka_unit_test(test_zfs_places),
        ON(test_leave, 4, "ceph"),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}
