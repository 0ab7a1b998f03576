/* Image files: receiving, checks of metadata.yaml, split images, transfer between members, hostile tarballs. */
#include "world.h"
#include "server/agent/images/images.h"
#include <archive.h>
#include <archive_entry.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/mount.h>
#include <sys/syscall.h>
#include <sys/xattr.h>

static const char good_yaml[] = "architecture: amd64\ncreation_date: 1700000000\nexpiry_date: 1900000000\nproperties:\n  os: busybox\n  num: 7\n";

/* Writes a tarball; entries are added by the caller. */
static struct archive *tar_begin(const char *path)
{
    struct archive *a = archive_write_new();
    archive_write_add_filter_gzip(a);
    archive_write_set_format_pax_restricted(a);
    assert_int_equal(archive_write_open_filename(a, path), ARCHIVE_OK);
    return a;
}

static void tar_add(struct archive *a, const char *name, unsigned type, const char *link, const char *data, int64_t size)
{
    struct archive_entry *entry = archive_entry_new();
    archive_entry_set_pathname(entry, name);
    archive_entry_set_perm(entry, type == AE_IFDIR ? 0755 : 04755);
    if (type)
        archive_entry_set_filetype(entry, type);
    if (type == AE_IFLNK)
        archive_entry_set_symlink(entry, link);
    else if (link)
        archive_entry_set_hardlink(entry, link);
    if (type == AE_IFCHR || type == AE_IFBLK)
        archive_entry_set_rdev(entry, 0x103);
    archive_entry_set_size(entry, size);
    assert_true(archive_write_header(a, entry) >= ARCHIVE_WARN);
    if (data)
        assert_int_equal(archive_write_data(a, data, strlen(data)), (int)strlen(data));
    archive_entry_free(entry);
}

static void tar_end(struct archive *a)
{
    assert_int_equal(archive_write_close(a), ARCHIVE_OK);
    archive_write_free(a);
}

static const char *tar_path(void)
{
    return arena_printf(&w.arena, "%s/x.tar.gz", w.dir);
}

static void tar_simple(const char *yaml)
{
    struct archive *a = tar_begin(tar_path());
    if (yaml)
        tar_add(a, "metadata.yaml", AE_IFREG, NULL, yaml, (int64_t)strlen(yaml));
    tar_add(a, "rootfs", AE_IFDIR, NULL, NULL, 0);
    tar_end(a);
}

static unsigned count_files(const char *dir)
{
    struct process_result result;
    const char *argv[] = {"/bin/sh", "-c", arena_printf(&w.arena, "ls -A %s/%s | wc -l", w.dir, dir), NULL};
    OK(process_run(argv, NULL, NULL, 1000, 5000, &result, &w.err));
    unsigned n = (unsigned)strtoul(result.out.data, NULL, 10);
    process_result_free(&result);
    return n;
}

static void test_receive(void **state)
{
    NEEDS_ROOT();
    struct host_image_info info;
    tar_simple(good_yaml);
    unsigned before = count_files("images");
    FAILS(STATUS_INVALID_ARGUMENT, "fingerprints don't match, got ", upload(tar_path(), NULL, "1234", &info));
    assert_int_equal(count_files("images"), before);
    OK(upload(tar_path(), NULL, NULL, &info));
    assert_string_equal(info.architecture, "x86_64");
    assert_int_equal(info.creation_date, 1700000000);
    assert_int_equal(info.expiry_date, 1900000000);
    assert_int_equal(info.property_count, 2);
    assert_string_equal(info.properties[1].key, "num");
    assert_string_equal(info.properties[1].value, "7");
    assert_string_equal(strchr(info.filename, '.'), ".tar.gz");
    assert_true(host_image_has(w.host, info.fingerprint));
    char fingerprint[FINGERPRINT_SIZE];
    snprintf(fingerprint, sizeof(fingerprint), "%s", info.fingerprint);
    host_image_info_free(&info);
    OK(upload(tar_path(), NULL, fingerprint, &info)); /* again: fine */
    host_image_info_free(&info);
    struct buf data = {0};
    char hex[65];
    OK(file_read(tar_path(), 1 << 20, &data, &w.err));
    sha256_hex(data.data, data.len, hex);
    buf_free(&data);
    assert_string_equal(hex, fingerprint);
    OK(host_image_delete(w.host, fingerprint, &w.err));
    OK(host_image_delete(w.host, fingerprint, &w.err));
    assert_false(host_image_has(w.host, fingerprint));
    assert_false(host_image_has(w.host, "../../etc/passwd"));
}

static void test_metadata(void **state)
{
    NEEDS_ROOT();
    static const struct {
        const char *yaml, *why;
    } cases[] = {
        {NULL, "Metadata tarball is missing metadata.yaml"},
        {"architecture: x86_64\n", "Missing creation date"},
        {"creation_date: 1\n", "Missing architecture"},
        {"architecture: pdp11\ncreation_date: 1\n", "Architecture isn't supported: pdp11"},
        {"architecture: x86_64\ncreation_date: soon\n", "creation_date is not a number"},
        {"- a\n- b\n", "it is not a map"},
        {"a: &x [*x]\n", "unknown anchor"},
        {"a: [[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]\n", "nested deeper"},
        {"architecture: x86_64\ncreation_date: 1\nproperties: [a]\n", "properties is not a map"},
        {"architecture: \"x86_64\n", "Could not parse metadata.yaml"},
    };
    struct host_image_info info;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        tar_simple(cases[i].yaml);
        w.err = (struct error)ERROR_INIT;
        int rc = upload(tar_path(), NULL, NULL, &info);
        if (rc == STATUS_OK || !strstr(w.err.text, cases[i].why))
            fail_msg("case %zu: %d \"%s\" lacks \"%s\"", i, rc, w.err.text, cases[i].why);
    }
    OK(file_write_atomic(tar_path(), "#!/bin/sh\n", 10, 0600, &w.err));
    FAILS(STATUS_INVALID_ARGUMENT, "Unsupported compression", upload(tar_path(), NULL, NULL, &info));
    char *big = arena_alloc(&w.arena, (2 << 20) + 1);
    memset(big, '#', 2 << 20);
    tar_simple(big);
    FAILS(STATUS_INVALID_ARGUMENT, "metadata.yaml is larger than", upload(tar_path(), NULL, NULL, &info));
}

static void test_split(void **state)
{
    NEEDS_ROOT();
    struct host_image_info info;
    OK(upload(w.split_meta, w.split_root, NULL, &info));
    assert_true(info.split);
    assert_non_null(info.rootfs_filename);
    struct buf data = {0};
    char hex[65];
    OK(file_read(w.split_meta, 1 << 20, &data, &w.err));
    OK(file_read(w.split_root, 64 << 20, &data, &w.err));
    sha256_hex(data.data, data.len, hex);
    assert_string_equal(hex, info.fingerprint);
    assert_int_equal(info.size, (int64_t)data.len);
    buf_free(&data);
    Spec *spec = spec_of("default", "s1");
    OK(create(spec, info.fingerprint));
    OK(start(spec, NULL));
    OK(stop(spec, true, -1));
    OK(world_call("DeleteInstance", &spec->base, NULL));
    host_image_info_free(&info);
    struct host_image_upload *to = NULL; /* order of the files */
    OK(host_image_begin(w.host, true, &to, &w.err));
    OK(host_image_write(to, HOST_IMAGE_ROOTFS, "x", 1, &w.err));
    FAILS(STATUS_INVALID_ARGUMENT, "must be sent before", host_image_write(to, HOST_IMAGE_METADATA, "x", 1, &w.err));
    host_image_abort(to);
}

/* A second host pulls from the first one; a damaged source is found out and the next one is tried. */
static void test_pull(void **state)
{
    NEEDS_ROOT();
    char *addresses[] = {"gone", "self"}, dir[] = "/tmp/covey-host-test-XXXXXX";
    Covey__Internal__V1__PullImageRequest request = COVEY__INTERNAL__V1__PULL_IMAGE_REQUEST__INIT;
    request.fingerprint = w.image;
    OK(world_call("PullImage", &request.base, NULL)); /* held: nothing to do */
    request.fingerprint = (char *)(uintptr_t) "0000000000000000000000000000000000000000000000000000000000000000";
    request.addresses = addresses;
    request.n_addresses = 1;
    FAILS(STATUS_NOT_FOUND, "Image not available on any online node", world_call("PullImage", &request.base, NULL));
    request.n_addresses = 2;
    FAILS(STATUS_NOT_FOUND, "Image not found", world_call("PullImage", &request.base, NULL));
    struct host_config config = {.state_dir = dir, .channel = world_channel};
    struct host *second = NULL;
    struct host_image_info info;
    assert_non_null(mkdtemp(dir));
    OK(host_start(&config, &second, &w.err));
    request.fingerprint = w.image;
    OK(images__pull(second, &request, NULL, &w.err));
    OK(host_image_read_info(second, w.image, &info, &w.err));
    assert_string_equal(info.fingerprint, w.image);
    assert_int_equal(info.property_count, 4);
    host_image_info_free(&info);
    OK(host_image_delete(second, w.image, &w.err));
    OK(upload(w.split_meta, w.split_root, NULL, &info)); /* both files of a split one */
    request.fingerprint = info.fingerprint;
    OK(images__pull(second, &request, NULL, &w.err));
    shell(arena_printf(&w.arena, "echo x >>%s/images/%s.rootfs", w.dir, info.fingerprint));
    OK(host_image_delete(second, info.fingerprint, &w.err));
    FAILS(STATUS_INVALID_ARGUMENT, "fingerprints don't match", images__pull(second, &request, NULL, &w.err));
    assert_false(host_image_has(second, info.fingerprint));
    host_image_info_free(&info);
    host_stop(second);
    OK(dir_remove_all(dir, &w.err));
}

struct hostile {
    const char *why; /* "" = unpacks, with what is dangerous left out */
    const char *name;
    unsigned type;
    const char *link;
    const char *then; /* a second file entry with this name */
};

static void test_hostile(void **state)
{
    NEEDS_ROOT();
    const char *victim = arena_printf(&w.arena, "%s/victim", w.dir);
    static const struct hostile cases[] = {
        {"", "/tmp/evil", AE_IFREG, NULL, NULL}, /* a slash at the front is stripped, as tar does: not of the instance */
        {"path with \"..\"", "rootfs/../../../evil", AE_IFREG, NULL, NULL},
        {"path with \"..\"", "../evil", AE_IFREG, NULL, NULL},
        {"Failed to unpack", "rootfs/out", AE_IFLNK, "/tmp", "rootfs/out/evil"},
        {"Failed to unpack", "rootfs/out", AE_IFLNK, "../../../../../..", "rootfs/out/tmp/evil"},
        {"outside the image", "rootfs/hard", AE_IFREG, "/etc/passwd", NULL},
        {"outside the image", "rootfs/hard", AE_IFREG, "metadata.yaml", NULL},
        {"path with \"..\"", "rootfs/hard", AE_IFREG, "rootfs/../../../../etc/passwd", NULL},
        {"outside the image", "rootfs/hard", AE_IFREG, "etc/passwd", NULL},
        {"", "rootfs/dev-sda", AE_IFBLK, NULL, NULL},
        {"", "rootfs/dev-null", AE_IFCHR, NULL, NULL},
        {"", "evil-beside", AE_IFREG, NULL, NULL},
    };
    OK(file_write_atomic(victim, "safe", 4, 0600, &w.err));
    unsigned volumes = count_files("storage-pools/default/containers");
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        const struct hostile *h = &cases[i];
        struct archive *a = tar_begin(tar_path());
        struct host_image_info info;
        tar_add(a, "metadata.yaml", AE_IFREG, NULL, good_yaml, sizeof(good_yaml) - 1);
        tar_add(a, "rootfs", AE_IFDIR, NULL, NULL, 0);
        tar_add(a, h->name, h->type, h->link, h->type == AE_IFREG && !h->link ? "evil" : NULL, h->type == AE_IFREG && !h->link ? 4 : 0);
        if (h->then)
            tar_add(a, h->then, AE_IFREG, NULL, "evil", 4);
        tar_end(a);
        OK(upload(tar_path(), NULL, NULL, &info));
        Spec *spec = spec_of("default", "evil");
        w.err = (struct error)ERROR_INIT;
        int rc = create(spec, info.fingerprint);
        if (*h->why ? rc == STATUS_OK || !strstr(w.err.text, h->why) : rc != STATUS_OK)
            fail_msg("case %zu: %d \"%s\"", i, rc, w.err.text);
        assert_int_equal(access("/tmp/evil", F_OK), -1);
        if (!rc) {
            const char *root = arena_printf(&w.arena, "%s/storage-pools/default/containers/evil", w.dir);
            struct stat st;
            assert_int_equal(lstat(arena_printf(&w.arena, "%s/%s", root, h->name), &st), -1); /* nodes and strangers are left out */
            OK(world_call("DeleteInstance", &spec->base, NULL));
        }
        WAIT_FOR(count_files("storage-pools/default/containers") == volumes); /* all or nothing */
        host_image_info_free(&info);
    }
    struct stat st;
    assert_int_equal(stat(victim, &st), 0);
    assert_int_equal(st.st_size, 4);
}

/* What a volume has is one line: kinds and names. */
static char *volume_files(const char *name)
{
    struct process_result result;
    const char *argv[] = {"/bin/sh", "-c", arena_printf(&w.arena, "cd %s/storage-pools/default/containers/%s && find rootfs -printf '%%y%%P:%%U ' | tr ' ' '\\n' | sort | tr '\\n' ' '",
                                                        w.dir, name), NULL};
    OK(process_run(argv, NULL, NULL, 10000, 5000, &result, &w.err));
    char *text = arena_strdup(&w.arena, result.out.data);
    process_result_free(&result);
    return text;
}

static void check_volume(const char *fingerprint, bool privileged, const char *expected)
{
    Spec *spec = spec_of("default", "forms");
    if (privileged)
        spec_config(spec, "security.privileged", "true");
    OK(create(spec, fingerprint));
    char *files = volume_files("forms");
    if (!strstr(files, expected))
        fail_msg("\"%s\" lacks \"%s\"", files, expected);
    OK(world_call("DeleteInstance", &spec->base, NULL));
}

/* Names as image makers write them; metadata.yaml may come last. */
static void test_forms(void **state)
{
    NEEDS_ROOT();
    static const char *const forms[] = {"", "./", "/"};
    for (size_t i = 0; i < sizeof(forms) / sizeof(forms[0]); i++) {
        struct host_image_info info;
        struct archive *a = tar_begin(tar_path());
        tar_add(a, arena_printf(&w.arena, "%srootfs/etc/a", forms[i]), AE_IFREG, NULL, "x", 1);
        tar_add(a, arena_printf(&w.arena, "%srootfs/b", forms[i]), AE_IFREG, arena_printf(&w.arena, "%srootfs/etc/a", forms[i]), NULL, 0);
        tar_add(a, arena_printf(&w.arena, "%srootfs/null", forms[i]), AE_IFCHR, NULL, NULL, 0);
        tar_add(a, arena_printf(&w.arena, "%smetadata.yaml", forms[i]), AE_IFREG, NULL, good_yaml, sizeof(good_yaml) - 1);
        tar_end(a);
        OK(upload(tar_path(), NULL, NULL, &info));
        check_volume(info.fingerprint, false, "fb:");
        check_volume(info.fingerprint, true, "cnull:0 ");
        host_image_info_free(&info);
    }
    struct host_image_info info;
    struct archive *a = tar_begin(tar_path());
    tar_add(a, "metadata.yaml", AE_IFREG, NULL, good_yaml, sizeof(good_yaml) - 1);
    tar_end(a);
    FAILS(STATUS_INVALID_ARGUMENT, "Image has no rootfs directory", upload(tar_path(), NULL, NULL, &info));
}

/* Symbolic links: a later one of the same name counts, folders come into being, and none is made behind another one. */
static void test_links(void **state)
{
    NEEDS_ROOT();
    static const char *const links[][2] = {
        {"rootfs/d/l", "one"}, {"rootfs/d/l", "two"}, {"rootfs/new/l", "x"}, {"rootfs/d/k", "y"}, {"rootfs/d/l/behind", "z"}};
    enum { LINKS = sizeof(links) / sizeof(links[0]) };
    for (size_t count = LINKS - 1; count <= LINKS; count++) {
        struct host_image_info info;
        struct archive *a = tar_begin(tar_path());
        tar_add(a, "metadata.yaml", AE_IFREG, NULL, good_yaml, sizeof(good_yaml) - 1);
        tar_add(a, "rootfs/d", AE_IFDIR, NULL, NULL, 0);
        for (size_t i = 0; i < count; i++)
            tar_add(a, links[i][0], AE_IFLNK, links[i][1], NULL, 0);
        tar_end(a);
        OK(upload(tar_path(), NULL, NULL, &info));
        if (count == LINKS) {
            FAILS(STATUS_INVALID_ARGUMENT, "Failed to unpack \"rootfs/d/l/behind\"", create(spec_of("default", "links"), info.fingerprint));
        } else {
            check_volume(info.fingerprint, true, " ld/k:0 ld/l:0 lnew/l:0 ");
            Spec *spec = spec_of("default", "links");
            OK(create(spec, info.fingerprint));
            char target[8] = "";
            const char *link = arena_printf(&w.arena, "%s/storage-pools/default/containers/links/rootfs/d/l", w.dir);
            assert_int_equal(readlink(link, target, sizeof(target)), 3);
            assert_string_equal(target, "two");
            OK(world_call("DeleteInstance", &spec->base, NULL));
        }
        host_image_info_free(&info);
    }
}

static void test_squashfs(void **state)
{
    NEEDS_ROOT();
    struct host_image_info info;
    char *root = arena_printf(&w.arena, "%s/r.squashfs", w.dir);
    shell(arena_printf(&w.arena, "cd %s && mkdir -p sq/dev sq/etc && mknod sq/dev/null c 1 3 && mknod sq/dev/sda b 8 0 && mkfifo sq/pipe && echo x >sq/etc/a && ln sq/etc/a sq/b &&"
                                 " chown 7:8 sq/etc/a && chmod 4755 sq/etc/a && setfattr -n user.k -v v sq/etc/a && truncate -s 100M sq/holes && mksquashfs sq %s -quiet -no-progress >/dev/null && rm -r sq", w.dir, root));
    OK(upload(w.split_meta, root, NULL, &info));
    assert_string_equal(strchr(info.rootfs_filename, '.'), ".squashfs");
    check_volume(info.fingerprint, false, " fholes:");
    check_volume(info.fingerprint, true, "bdev/sda:0 cdev/null:0 d:0 ddev:0 detc:0 fb:7 fetc/a:7 fholes:0 ppipe:0 ");
    host_image_info_free(&info);
    shell(arena_printf(&w.arena, "head -c 200 %s >%s/cut && head -c 100000 /dev/urandom >>%s/cut", root, w.dir, w.dir));
    FAILS(STATUS_INVALID_ARGUMENT, "The file is not a readable squashfs", upload(w.split_meta, arena_printf(&w.arena, "%s/cut", w.dir), NULL, &info));
    shell(arena_printf(&w.arena, "echo no archive | gzip >%s/cut", w.dir));
    FAILS(STATUS_INVALID_ARGUMENT, "is not a readable archive", upload(w.split_meta, arena_printf(&w.arena, "%s/cut", w.dir), NULL, &info));
}

/* Ids of a container, as its helper is told. */
#define RANGE(group) "{\"Isgid\":" group ",\"Hostid\":1000000,\"Nsid\":0,\"Maprange\":65536}"

/* A member inside a container may not have the ids that it wants to give away; here the kernel refuses one range twice. */
static void test_refused_map(void **state)
{
    NEEDS_ROOT();
    struct process_result result;
    const char *target = arena_printf(&w.arena, "%s/target", w.dir), *argv[] = {w.host->archive_helper, "unpack", NULL};
    OK(dir_remove_all(target, &w.err));
    OK(dir_make(target, 0700, &w.err));
    char *in = arena_printf(&w.arena, "{\"image\":\"%s\",\"target\":\"%s\",\"ids\":[" RANGE("false") "," RANGE("false") "," RANGE("true") "]}", w.image_file, target);
    OK(process_run(argv, NULL, in, 1 << 20, 10000, &result, &w.err));
    assert_non_null(strstr(result.out.data, "This host refuses the UID/GID map for containers (65536 IDs from 1000000); to change it, edit root"));
    process_result_free(&result);
}

/* What was left without a record goes after a day; what is named, or claimed meanwhile, or holds something stays. */
static void test_unknown(void **state)
{
    NEEDS_ROOT();
    static const char mark[] = "trusted.covey.unnamed", long_ago[] = "1000000000";
    struct host_image_info info;
    tar_simple(good_yaml);
    OK(upload(tar_path(), NULL, NULL, &info));
    const char *named = arena_printf(&w.arena, "%s/images/%s", w.dir, w.image), *unnamed = arena_printf(&w.arena, "%s/images/%s", w.dir, info.fingerprint),
               *pools = arena_printf(&w.arena, "%s/storage-pools", w.dir);
    char *images[] = {w.image}, *known[] = {"default", "known"}, text[32];
    shell(arena_printf(&w.arena, "cd %s && mkdir known young empty full full/containers && touch -d '25 hours ago' known empty full", pools));
    Covey__Internal__V1__RemoveUnknownRequest request = COVEY__INTERNAL__V1__REMOVE_UNKNOWN_REQUEST__INIT;
    request.images = images;
    request.pools = known;
    request.n_images = 1;
    request.n_pools = 2;
    assert_int_equal(setxattr(named, mark, long_ago, strlen(long_ago), 0), 0); /* its record came back */
    OK(world_call("RemoveUnknown", &request.base, NULL));
    assert_true(access(named, F_OK) == 0 && access(unnamed, F_OK) == 0);
    assert_true(getxattr(named, mark, text, sizeof(text)) < 0 && getxattr(unnamed, mark, text, sizeof(text)) > 0);
    assert_int_equal(setxattr(unnamed, mark, long_ago, strlen(long_ago), 0), 0);
    Covey__Internal__V1__PullImageRequest pull = COVEY__INTERNAL__V1__PULL_IMAGE_REQUEST__INIT;
    pull.fingerprint = info.fingerprint;
    OK(world_call("PullImage", &pull.base, NULL)); /* somebody is about to record it */
    OK(world_call("RemoveUnknown", &request.base, NULL));
    assert_int_equal(access(unnamed, F_OK), 0);
    assert_int_equal(setxattr(unnamed, mark, long_ago, strlen(long_ago), 0), 0);
    OK(world_call("RemoveUnknown", &request.base, NULL));
    assert_int_equal(access(named, F_OK), 0);
    assert_int_not_equal(access(unnamed, F_OK), 0);
    static const char *const folders[] = {"default", "known", "young", "full", "empty"};
    for (size_t i = 0; i < 5; i++)
        assert_int_equal(access(arena_printf(&w.arena, "%s/%s", pools, folders[i]), F_OK) == 0, i < 4);
    shell(arena_printf(&w.arena, "cd %s && rm -r known young full", pools));
    host_image_info_free(&info);
}

/* Somebody asks for an image in the moment in which its old mark was read. */
static struct {
    atomic_bool armed, ended;
    pthread_t thread;
    char *fingerprint;
    int status;
} taker;

static void *take_image(void *ud)
{
    (void)ud;
    struct error err = ERROR_INIT;
    Covey__Internal__V1__PullImageRequest pull = COVEY__INTERNAL__V1__PULL_IMAGE_REQUEST__INIT;
    pull.fingerprint = taker.fingerprint;
    taker.status = images__pull(w.host, &pull, NULL, &err);
    atomic_store(&taker.ended, true);
    return NULL;
}

// NOLINTNEXTLINE(readability-inconsistent-declaration-parameter-name): the C library's are reserved
ssize_t getxattr(const char *path, const char *name, void *value, size_t size)
{
    const ssize_t n = syscall(SYS_getxattr, path, name, value, size);
    if (taker.fingerprint && strstr(path, taker.fingerprint) && atomic_exchange(&taker.armed, false) &&
        pthread_create(&taker.thread, NULL, take_image, NULL) == 0)
        for (int i = 0; i < 20 && !atomic_load(&taker.ended); i++)
            usleep(10000);
    return n;
}

/* Who hears that it is here has it. */
static void test_unknown_is_taken(void **state)
{
    NEEDS_ROOT();
    static const char mark[] = "trusted.covey.unnamed", long_ago[] = "1000000000";
    struct host_image_info info;
    tar_simple(good_yaml);
    OK(upload(tar_path(), NULL, NULL, &info));
    OK(setxattr(arena_printf(&w.arena, "%s/images/%s", w.dir, info.fingerprint), mark, long_ago, strlen(long_ago), 0));
    char *images[] = {w.image}, *pools[] = {"default"};
    Covey__Internal__V1__RemoveUnknownRequest request = COVEY__INTERNAL__V1__REMOVE_UNKNOWN_REQUEST__INIT;
    request.images = images;
    request.pools = pools;
    request.n_images = request.n_pools = 1;
    taker.fingerprint = info.fingerprint;
    atomic_store(&taker.armed, true);
    OK(world_call("RemoveUnknown", &request.base, NULL));
    assert_false(atomic_load(&taker.armed));
    assert_int_equal(pthread_join(taker.thread, NULL), 0);
    taker.fingerprint = NULL;
    assert_int_equal(taker.status == STATUS_OK, host_image_has(w.host, info.fingerprint));
    host_image_info_free(&info);
}

/* A helper that dies without a word: the text says how. */
static void test_killed_helper(void **state)
{
    NEEDS_ROOT();
    static const char text[] = "#!/bin/sh\nkill -9 $$\n";
    struct host_image_info info;
    char *real = w.host->archive_helper;
    tar_simple(good_yaml);
    w.host->archive_helper = arena_printf(&w.arena, "%s/killed", w.dir);
    OK(file_write_atomic(w.host->archive_helper, text, sizeof(text) - 1, 0700, &w.err));
    int rc = upload(tar_path(), NULL, NULL, &info);
    w.host->archive_helper = real;
    assert_int_equal(rc, STATUS_INTERNAL);
    assert_string_equal(w.err.text, "covey-archive metadata was killed by signal 9, as happens when the host's memory runs out");
}

static int unpack_into(const char *target, const char *limits, struct process_result *result)
{
    const char *argv[] = {w.host->archive_helper, "unpack", NULL};
    char *in = arena_printf(&w.arena, "{\"image\":\"%s\",\"target\":\"%s\",\"ids\":[" RANGE("false") "," RANGE("true") "],%s}", tar_path(), target, limits);
    return process_run(argv, NULL, in, 1 << 20, 20000, result, &w.err);
}

static int helper_unpack(const char *limits, struct process_result *result)
{
    const char *target = arena_printf(&w.arena, "%s/target", w.dir);
    OK(dir_remove_all(target, &w.err));
    OK(dir_make(target, 0700, &w.err));
    return unpack_into(target, limits, result);
}

/* Files without data fill a disk as well: the database keeps its room. */
static void test_small_files(void **state)
{
    NEEDS_ROOT();
    struct process_result result;
    const char *disk = arena_printf(&w.arena, "%s/disk", w.dir);
    struct archive *a = tar_begin(tar_path());
    tar_add(a, "metadata.yaml", AE_IFREG, NULL, good_yaml, sizeof(good_yaml) - 1);
    tar_add(a, "rootfs", AE_IFDIR, NULL, NULL, 0);
    for (int i = 0; i < 9000; i++)
        tar_add(a, arena_printf(&w.arena, "rootfs/f%d", i), AE_IFREG, NULL, "x", 1);
    tar_end(a);
    OK(dir_make(disk, 0700, &w.err));
    assert_int_equal(mount("none", disk, "tmpfs", 0, "size=140m"), 0);
    int rc = unpack_into(disk, "\"entries_max\":10000", &result);
    assert_int_equal(umount2(disk, MNT_DETACH), 0);
    OK(rc);
    assert_non_null(strstr(result.out.data, "No space left for the instance's files"));
    process_result_free(&result);
}

static void test_bombs(void **state)
{
    NEEDS_ROOT();
    struct process_result result;
    struct archive *a = tar_begin(tar_path());
    tar_add(a, "metadata.yaml", AE_IFREG, NULL, good_yaml, sizeof(good_yaml) - 1);
    tar_add(a, "rootfs", AE_IFDIR, NULL, NULL, 0);
    for (int i = 0; i < 50; i++)
        tar_add(a, arena_printf(&w.arena, "rootfs/f%d", i), AE_IFREG, NULL, "0123456789", 10);
    tar_end(a);
    OK(helper_unpack("\"entries_max\":1000", &result));
    assert_non_null(strstr(result.out.data, "\"ok\":true"));
    process_result_free(&result);
    OK(helper_unpack("\"entries_max\":20", &result));
    assert_non_null(strstr(result.out.data, "Image has more than 20 entries"));
    process_result_free(&result);
    OK(helper_unpack("\"bytes_max\":300", &result));
    assert_non_null(strstr(result.out.data, "Image is larger than 300 bytes"));
    process_result_free(&result);
}

static void test_pools(void **state)
{
    NEEDS_ROOT();
    Covey__Internal__V1__PoolSpec *pool = pool_spec("p2", "foo", NULL);
    FAILS(STATUS_INVALID_ARGUMENT, "Unknown driver", world_call("CreatePool", &pool->base, NULL));
    pool = pool_spec("../x", "dir", NULL);
    FAILS(STATUS_INVALID_ARGUMENT, "Invalid storage pool name", world_call("CreatePool", &pool->base, NULL));
    pool = pool_spec("p2", "dir", "/nonexistent-covey");
    FAILS(STATUS_INVALID_ARGUMENT, "doesn't exist", world_call("CreatePool", &pool->base, NULL));
    pool = pool_spec("p2", "dir", arena_printf(&w.arena, "%s/images", w.dir));
    FAILS(STATUS_INVALID_ARGUMENT, "inside the server's state directory", world_call("CreatePool", &pool->base, NULL));
    Covey__Internal__V1__VolumeSpec backup = COVEY__INTERNAL__V1__VOLUME_SPEC__INIT;
    backup.pool = pool_spec("p2", "dir", NULL);
    backup.kind = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_BACKUP;
    backup.id = "some";
    FAILS(STATUS_INVALID_ARGUMENT, "Unknown kind of volume", world_call("ReleaseVolume", &backup.base, NULL));
    char outside[] = "/tmp/covey-host-pool-XXXXXX";
    assert_non_null(mkdtemp(outside));
    char *file = arena_printf(&w.arena, "%s/file", outside);
    OK(file_write_atomic(file, "x", 1, 0600, &w.err));
    pool = pool_spec("p2", "dir", outside);
    FAILS(STATUS_FAILED_PRECONDITION, "isn't empty", world_call("CreatePool", &pool->base, NULL));
    assert_int_equal(unlink(file), 0);
    OK(file_write_atomic(arena_printf(&w.arena, "%s/.covey-pool.tmp", outside), "p", 1, 0600, &w.err)); /* a daemon was killed here */
    ProtobufCMessage *response = NULL;
    OK(world_call("CreatePool", &pool->base, &response));
    assert_string_equal(((Covey__Internal__V1__PoolResponse *)response)->config[0]->value, outside);
    OK(world_call("CreatePool", &pool->base, NULL)); /* ours: fine again */
    Covey__Internal__V1__PoolSpec *other = pool_spec("p3", "dir", outside);
    FAILS(STATUS_ALREADY_EXISTS, "is used by storage pool \"p2\"", world_call("CreatePool", &other->base, NULL));
    OK(world_call("GetPoolResources", &pool->base, &response));
    assert_true(((Covey__V1__StoragePoolResources *)response)->space->total > 0);
    Spec *spec = spec_of("default", "p1");
    spec->pool = pool;
    OK(create(spec, w.image));
    FAILS(STATUS_FAILED_PRECONDITION, "still has volumes", world_call("DeletePool", &pool->base, NULL));
    OK(start(spec, NULL));
    OK(stop(spec, true, -1));
    OK(world_call("DeleteInstance", &spec->base, NULL));
    OK(world_call("DeletePool", &pool->base, NULL));
    OK(world_call("DeletePool", &pool->base, NULL));
    assert_int_equal(rmdir(outside), 0); /* given back empty */
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_receive), cmocka_unit_test(test_metadata), cmocka_unit_test(test_split), cmocka_unit_test(test_pull),
        cmocka_unit_test(test_hostile), cmocka_unit_test(test_forms), cmocka_unit_test(test_links), cmocka_unit_test(test_squashfs), cmocka_unit_test(test_refused_map), cmocka_unit_test(test_killed_helper), cmocka_unit_test(test_unknown), cmocka_unit_test(test_unknown_is_taken), cmocka_unit_test(test_small_files), cmocka_unit_test(test_bombs), cmocka_unit_test(test_pools),
    };
    return cmocka_run_group_tests(tests, world_setup, world_teardown);
}
