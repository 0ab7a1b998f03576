/* The owners of a container's files follow its ID map: privileged, isolated or shared. */
#include "server/agent/storage/idmaps.h"
#include "server/agent/system/subids.h"
#include "server/model/instances/id_ranges.h"
#include "world.h"

#include <linux/capability.h>
#include <sched.h>
#include <stdcountof.h>
#include <sys/file.h>
#include <sys/mount.h>
#include <sys/xattr.h>

#define PROGRAM "rootfs/root/program"

static char *volume_file(const char *name, const char *file)
{
    return arena_printf(&w.arena, "%s/storage-pools/default/containers/%s/%s", w.dir, name, file);
}

static struct stat owner_of(const char *name, const char *file)
{
    struct stat st;
    if (lstat(volume_file(name, file), &st) < 0)
        fail_msg("%s: %s", file, strerror(errno));
    return st;
}

/* Starts the container, and returns the host UID of its root user. */
static uid_t run_as(Spec *spec, bool privileged, bool isolated)
{
    char uuid[37];
    int64_t pid = 0;
    struct stat st;
    uuid_new(uuid);
    spec->operation = arena_strdup(&w.arena, uuid);
    spec->n_config = 0;
    spec_config(spec, "security.privileged", privileged ? "true" : "false");
    spec_config(spec, "security.idmap.isolated", isolated ? "true" : "false");
    OK(start(spec, &pid));
    assert_int_equal(stat(arena_printf(&w.arena, "/proc/%lld", (long long)pid), &st), 0);
    OK(stop(spec, true, -1));
    return st.st_uid;
}

static void check_files(const char *name, uid_t root)
{
    struct vfs_ns_cap_data caps = {0};
    struct stat program = owner_of(name, PROGRAM);
    assert_int_equal(owner_of(name, "").st_uid, root);
    assert_int_equal(owner_of(name, "rootfs").st_uid, root);
    assert_int_equal(owner_of(name, "rootfs/root/link").st_gid, root + 7);
    assert_int_equal(owner_of(name, "instance.uuid").st_uid, 0);
    assert_int_equal(program.st_uid, root + 5);
    assert_int_equal(program.st_mode & 07777, 04755);
    ssize_t size = getxattr(volume_file(name, PROGRAM), "security.capability", &caps, sizeof(caps));
    assert_int_equal(size, root ? XATTR_CAPS_SZ_3 : XATTR_CAPS_SZ_2);
    assert_int_equal(caps.rootid, root);
    assert_int_equal(caps.data[0].permitted, 1 << CAP_NET_RAW);
}

/* Writes the record of a shift that a power failure interrupted. */
static void half_done(uid_t from, uid_t to)
{
    struct id_ranges ids;
    id_ranges_plain(&ids, to, to, 65536);
    char *pairs = arena_printf(&w.arena, "[[%u,%u],[%u,%u],[%u,%u]]", from, to, from + 5, to + 5, from + 7, to + 7),
         *map = id_ranges_text(&ids);
    char *text = arena_printf(&w.arena, "{\"step\":0,\"steps\":[[%s,%s],[[],[]]],\"to\":%s}", pairs, pairs, map);
    OK(file_write_atomic(volume_file("c1", "instance.shift"), text, strlen(text), 0600, &w.err));
    id_ranges_free(&ids);
    free(map);
}

static void test_changes(void **state)
{
    NEEDS_ROOT();
    Spec *one = spec_of("default", "c1"), *two = spec_of("default", "c2");
    OK(create(one, w.image));
    OK(create(two, w.image));
    uid_t all = owner_of("c1", "").st_uid;
    assert_int_not_equal(all, 0);
    struct vfs_ns_cap_data caps = {.magic_etc = VFS_CAP_REVISION_3 | VFS_CAP_FLAGS_EFFECTIVE, .rootid = all};
    caps.data[0].permitted = 1 << CAP_NET_RAW;
    char *program = volume_file("c1", PROGRAM), *link = volume_file("c1", "rootfs/root/link");
    shell(arena_printf(
        &w.arena,
        "mkdir -p %s && echo x >%s && ln -s /etc/passwd %s && chown %u:%u %s && chmod 4755 %s && chown -h %u:%u %s",
        volume_file("c1", "rootfs/root"), program, link, all + 5, all + 5, program, program, all + 7, all + 7, link));
    assert_int_equal(setxattr(program, "security.capability", &caps, XATTR_CAPS_SZ_3, 0), 0);

    assert_int_equal(run_as(one, false, false), all);
    check_files("c1", all);
    assert_int_equal(run_as(one, true, false), 0);
    check_files("c1", 0);
    uid_t own = run_as(one, false, true);
    assert_true(own >= all + 65536);
    check_files("c1", own);
    assert_int_equal(run_as(one, false, true), own);
    assert_int_not_equal(run_as(two, false, true), own);
    struct stat host;
    assert_int_equal(stat("/etc/passwd", &host), 0);
    assert_int_equal(host.st_uid, 0); /* links are not followed */

    /* An interrupted shift is completed even if the old range is requested again, because half of the files have new
     * owners. */
    half_done(own, all);
    assert_int_equal(lchown(link, all + 7, all + 7), 0);
    assert_int_equal(run_as(one, false, true), own);
    check_files("c1", own);

    spec_config(one, "security.protection.shift", "true");
    one->config[1]->value = arena_strdup(&w.arena, "false");
    one->operation = arena_strdup(&w.arena, "another");
    FAILS(STATUS_FAILED_PRECONDITION, "protected", start(one, NULL));
    one->n_config = 0;
    /* If a file's owner does not fit into the new range, nothing changes. */
    assert_int_equal(run_as(one, false, false), all);
    shell(arena_printf(&w.arena, "chown %u %s", all + 70000, program));
    spec_config(one, "security.idmap.isolated", "true");
    one->config[1]->value = arena_strdup(&w.arena, "true");
    one->operation = arena_strdup(&w.arena, "third");
    FAILS(STATUS_FAILED_PRECONDITION, "\"program\" belongs to user 70000, which is outside the new UID/GID map",
          start(one, NULL));
    assert_int_equal(owner_of("c1", "rootfs").st_uid, all);
    OK(world_call("DeleteInstance", &one->base, NULL));
    OK(world_call("DeleteInstance", &two->base, NULL));
}

/* Changes only the container's ID map: its isolated range, and single IDs of the host. */
static void use(Spec *spec, const char *base, const char *size, const char *raw)
{
    char uuid[37];
    uuid_new(uuid);
    spec->operation = arena_strdup(&w.arena, uuid);
    spec->n_config = 0;
    spec_config(spec, "security.idmap.isolated", base || size ? "true" : "false");
    spec_config(spec, "security.idmap.base", base ? base : "");
    spec_config(spec, "security.idmap.size", size ? size : "");
    spec_config(spec, "raw.idmap", raw ? raw : "");
}

/* Sets an ACL that names one user. */
static void give_list(const char *file, uint32_t user)
{
    unsigned char acl[44] = {2, 0, 0,   0,   1,   0,   6,  0, 255, 255, 255, 255, 2,   0,  4,
                             0, 0, 0,   0,   0,   4,   0,  4, 0,   255, 255, 255, 255, 16, 0,
                             4, 0, 255, 255, 255, 255, 32, 0, 0,   0,   255, 255, 255, 255};
    memcpy(acl + 16, &user, sizeof(user));
    assert_int_equal(setxattr(file, "system.posix_acl_access", acl, sizeof(acl), 0), 0);
}

static uint32_t listed(const char *file)
{
    unsigned char acl[44];
    uint32_t user;
    assert_int_equal(getxattr(file, "system.posix_acl_access", acl, sizeof(acl)), sizeof(acl));
    memcpy(&user, acl + 16, sizeof(user));
    return user;
}

static const char *started_key(const Covey__Internal__V1__StartInstanceResponse *answer, const char *key)
{
    for (size_t i = 0; i < answer->n_volatile_; i++)
        if (strcmp(answer->volatile_[i]->key, key) == 0)
            return answer->volatile_[i]->value;
    return "(none)";
}

static void test_maps(void **state)
{
    NEEDS_ROOT();
    Spec *one = spec_of("default", "c1");
    OK(create(one, w.image));
    uid_t all = owner_of("c1", "").st_uid;
    char *file = volume_file("c1", "rootfs/root/file"), *other = volume_file("c1", "rootfs/root/other");
    shell(arena_printf(&w.arena, "touch %s %s && chown %u:%u %s && chown %u:%u %s", file, other, all + 1000, all + 5,
                       file, all + 100, all + 100, other));
    give_list(other, all + 1000);

    /* The new range overlaps the old one: user 0 gets the host ID that user 100 has now, and later the reverse. */
    ProtobufCMessage *answer = NULL;
    for (int i = 0; i < 2; i++) {
        uid_t base = all + (i ? 1000 : 100);
        use(one, arena_printf(&w.arena, "%u", base), "60000", NULL);
        OK(world_call("StartInstance", &one->base, &answer));
        OK(stop(one, true, -1));
        assert_int_equal(owner_of("c1", "rootfs/root").st_uid, base);
        assert_int_equal(owner_of("c1", "rootfs/root/file").st_uid, base + 1000);
        assert_int_equal(owner_of("c1", "rootfs/root/other").st_gid, base + 100);
        assert_int_equal(listed(other), base + 1000);
    }
    const Covey__Internal__V1__StartInstanceResponse *started = (const void *)answer;
    char *map = arena_printf(&w.arena,
                             "[{\"Isuid\":true,\"Isgid\":false,\"Hostid\":%u,\"Nsid\":0,\"Maprange\":60000},"
                             "{\"Isuid\":false,\"Isgid\":true,\"Hostid\":%u,\"Nsid\":0,\"Maprange\":60000}]",
                             all + 1000, all + 1000);
    assert_string_equal(started_key(started, "volatile.idmap.base"), arena_printf(&w.arena, "%u", all + 1000));
    assert_string_equal(started_key(started, "volatile.idmap.current"), map);
    assert_string_equal(started_key(started, "volatile.idmap.next"), map);
    assert_string_equal(started_key(started, "volatile.last_state.idmap"), map);

    /* A new container has the right owners from the start, even with shift protection. */
    Spec *two = spec_of("default", "c2");
    use(two, arena_printf(&w.arena, "%u", all + 200000), "65536", arena_printf(&w.arena, "both %u 7", all + 3));
    spec_config(two, "security.protection.shift", "true");
    OK(create(two, w.image));
    assert_int_equal(owner_of("c2", "rootfs").st_uid, all + 200000);
    OK(start(two, NULL));
    OK(stop(two, true, -1));
    OK(world_call("DeleteInstance", &two->base, NULL));

    /* Map host IDs that lie outside the container's isolated range. */
    use(one, NULL, "65536", arena_printf(&w.arena, "uid %u 1000\ngid %u-%u 5-6", all + 3, all + 8, all + 9));
    OK(start(one, NULL));
    OK(stop(one, true, -1));
    assert_int_equal(owner_of("c1", "rootfs/root/file").st_uid, all + 3);
    assert_int_equal(owner_of("c1", "rootfs/root/file").st_gid, all + 8);
    use(one, NULL, NULL, NULL);
    OK(start(one, NULL));
    OK(stop(one, true, -1));
    assert_int_equal(owner_of("c1", "rootfs/root/file").st_uid, all + 1000);

    /* IDs that the host does not delegate, or that the container already has, are refused before any change. */
    use(one, NULL, NULL, arena_printf(&w.arena, "uid %u 1000", all + 1));
    FAILS(STATUS_INVALID_ARGUMENT, "has these ids of the host already", start(one, NULL));
    use(one, NULL, "4000000000", NULL);
    FAILS(STATUS_RESOURCE_EXHAUSTED, "no 4000000000 user IDs left", start(one, NULL));
    use(one, NULL, NULL, "both 4294967000 1000");
    FAILS(STATUS_FAILED_PRECONDITION, "/etc/subuid needs the line \"root:4294967000:1\"", start(one, NULL));
    assert_int_equal(owner_of("c1", "rootfs/root/file").st_uid, all + 1000);
    OK(world_call("DeleteInstance", &one->base, NULL));
}

/* A shift may outlast a call. A repeated call reports its progress, and the daemon may exit meanwhile. */
static void test_long(void **state)
{
    NEEDS_ROOT();
    ProtobufCMessage *answer = NULL;
    const Covey__Internal__V1__StartInstanceResponse *started;
    Spec *one = spec_of("default", "c1");
    OK(create(one, w.image));
    uid_t all = owner_of("c1", "rootfs").st_uid;
    int volume = open(volume_file("c1", ""), O_RDONLY | O_DIRECTORY);
    assert_int_equal(flock(volume, LOCK_EX), 0); /* delays the shift, as a large volume would */
    use(one, NULL, "65536", NULL);
    one->asks_again = true;
    OK(world_call("StartInstance", &one->base, &answer));
    started = (const void *)answer;
    assert_int_equal(started->pid, 0);
    assert_non_null(strstr(started->progress, "Remapping container filesystem"));
    world_down();
    world_up();
    assert_int_equal(owner_of("c1", "rootfs").st_uid, all);
    close(volume);
    do {
        OK(world_call("StartInstance", &one->base, &answer));
        started = (const void *)answer;
    } while (*started->progress);
    assert_true(started->pid > 0);
    assert_int_not_equal(owner_of("c1", "rootfs").st_uid, all);
    OK(stop(one, true, -1));
    OK(world_call("DeleteInstance", &one->base, NULL));
}

/* Shares a directory of the host's user 1000 with the same user inside. */
static void test_shared_folder(void **state)
{
    NEEDS_ROOT();
    struct stat st;
    int64_t pid = 0;
    Spec *one = spec_of("default", "c1");
    char *shared = arena_printf(&w.arena, "%s/shared", w.dir);
    OK(create(one, w.image));
    assert_int_equal(mkdir(shared, 0755), 0);
    assert_int_equal(chown(shared, 1000, 1000), 0);
    spec_device(one, "home", arena_printf(&w.arena, "type=disk,source=%s,path=/shared", shared));
    use(one, NULL, NULL, "both 1000 1000");
    OK(start(one, &pid));
    shell(arena_printf(&w.arena, "nsenter -t %lld -U -m -S 1000 -G 1000 /bin/busybox touch /shared/file",
                       (long long)pid));
    OK(stop(one, true, -1));
    assert_int_equal(stat(arena_printf(&w.arena, "%s/file", shared), &st), 0);
    assert_int_equal(st.st_uid, 1000);
    assert_int_equal(st.st_gid, 1000);
    OK(world_call("DeleteInstance", &one->base, NULL));
}

static void test_allowed(void **state)
{
    char *file = arena_printf(&w.arena, "%s/subuid", w.dir);
    static const char lines[] = "lxd:5000:10\nroot:1000:5\n0:1005:5\nbad\nroot:x:1\nrooted:2000:5\nroot:3000:5";
    static const struct {
        int64_t first, size;
        const char *missing; /* NULL: none */
    } cases[] = {{1000, 5, NULL},          {1002, 8, NULL},          {1002, 9, "root:1010:1"}, {999, 2, "root:999:2"},
                 {2000, 5, "root:2000:5"}, {5000, 1, "root:5000:1"}, {3004, 1, NULL},          {0, 1, NULL},
                 {0, 2, "root:0:2"}};
    OK(file_write_atomic(file, lines, strlen(lines), 0600, &w.err));
    for (size_t i = 0; i < countof(cases); i++) {
        struct id_range range = {.host = cases[i].first, .size = cases[i].size};
        if (cases[i].missing)
            FAILS(STATUS_FAILED_PRECONDITION, cases[i].missing, idmap__check_allowed(file, false, &range, &w.err));
        else
            OK(idmap__check_allowed(file, false, &range, &w.err));
    }
    struct id_range range = {.host = 1000, .size = 1};
    FAILS(STATUS_FAILED_PRECONDITION, "root:1000:1", idmap__check_allowed("/nonexistent/subgid", true, &range, &w.err));
}

static void test_lines(void **state)
{
    static const struct {
        const char *lines, *map; /* kind, host, inside, size of each range; NULL: refused */
    } cases[] = {
        {"", "u100000,0,65536 g100000,0,65536 "},
        {"both 1000 1000\n\n",
         "u100000,0,1000 u1000,1000,1 u101001,1001,64535 g100000,0,1000 g1000,1000,1 g101001,1001,64535 "},
        {"uid 10-19 0-9\r\ngid 5 65535", "u10,0,10 u100010,10,65526 g100000,0,65535 g5,65535,1 "},
        {"uid 10-19 65530-65539", "u100000,0,65530 u10,65530,10 g100000,0,65536 "},
        {"gid 7 70000", "u100000,0,65536 g100000,0,65536 g7,70000,1 "},
        {"uid 7 5-6", NULL},
        {"uid 7 5 6", NULL},
        {"user 7 5", NULL},
        {"uid 100005 5", NULL},
        {"uid 7 5\nuid 7 6", NULL},
        {"uid 4294967295 5", NULL},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct id_ranges ids, read;
        struct buf text = {0};
        id_ranges_plain(&ids, 100000, 100000, 65536);
        assert_int_equal(id_ranges_add_lines(&ids, cases[i].lines, &w.err) == STATUS_OK, cases[i].map != NULL);
        for (size_t k = 0; k < ids.count; k++)
            buf_printf(&text, "%c%lld,%lld,%lld ", ids.items[k].group ? 'g' : 'u', (long long)ids.items[k].host,
                       (long long)ids.items[k].inside, (long long)ids.items[k].size);
        if (cases[i].map)
            assert_string_equal(text.data, cases[i].map);
        json_t *json = id_ranges_json(&ids);
        OK(id_ranges_read(json, &read, &w.err));
        assert_true(id_ranges_equal(&ids, &read));
        json_decref(json);
        id_ranges_free(&read);
        id_ranges_free(&ids);
        buf_free(&text);
    }
}

/* An agent inside a container gives its containers only the IDs that it has. */
static void test_agent_in_a_container(void **state)
{
    char path[] = "/tmp/covey-own-map-XXXXXX";
    static const char map[] = "         0    1000000     100000\n    200000    5000000  800000000\n";
    int fd = mkstemp(path);
    assert_int_equal(write(fd, map, strlen(map)), strlen(map));
    close(fd);
    assert_int_equal(host__ids_owned(path, 1000000, 1000000000), 799200000);
    assert_int_equal(host__ids_owned(path, 1000000, 65536), 65536);
    /* without a map, the kernel reports the error at the first start */
    assert_int_equal(host__ids_owned(path, 150000, 65536), 65536);
    assert_int_equal(host__ids_owned("/nonexistent", 1000000, 65536), 65536);
    unlink(path);
}

static void test_largest_numbers(void **state)
{
    static const char lines[] = "root:-9223372036854775807:5\nroot:1:9223372036854775807\n1 0 9223372036854775807\n";
    const char *path = arena_printf(&w.arena, "%s/largest", w.dir);
    OK(file_write_atomic(path, lines, strlen(lines), 0600, &w.err));
    OK(idmap__check_allowed(path, false, &(struct id_range){.host = 1000, .size = 10}, &w.err));
    assert_int_equal(host__ids_owned(path, 1000000, 65536), 65536);
}

/* These tests use their own /etc/subuid, which delegates the host's user 1000. */
static int setup(void **state)
{
    static const char lines[] = "root:300000:10000000\nroot:1000:1\n", *const files[] = {"/etc/subuid", "/etc/subgid"};
    char copy[] = "/tmp/covey-subid-XXXXXX";
    int fd = mkstemp(copy), failed = 0;
    if (geteuid() == 0 && access(files[0], F_OK) == 0 && access(files[1], F_OK) == 0) {
        failed = write(fd, lines, strlen(lines)) < 0 || unshare(CLONE_NEWNS) < 0 ||
                 mount(NULL, "/", NULL, MS_REC | MS_SLAVE, NULL) < 0;
        for (int i = 0; i < 2 && !failed; i++)
            failed = mount(copy, files[i], NULL, MS_BIND, NULL) < 0;
    }
    close(fd);
    unlink(copy);
    return failed ? -1 : world_setup(state);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_changes),         cmocka_unit_test(test_maps),
        cmocka_unit_test(test_largest_numbers), cmocka_unit_test(test_long),
        cmocka_unit_test(test_shared_folder),   cmocka_unit_test(test_allowed),
        cmocka_unit_test(test_lines),           cmocka_unit_test(test_agent_in_a_container)};
    return cmocka_run_group_tests(tests, setup, world_teardown);
}
