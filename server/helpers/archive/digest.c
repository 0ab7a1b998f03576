/* `digest`: one hash of the files in a volume, which is equal for exact copies in any pool and with any UID/GID map.
 * It covers names, types, contents, link targets, modes, owners and user.* attributes. Digests are stored, so the
 * definition must not change. A child with the privileges of the container's root reads the files. */
#include "commands.h"
#include "entries.h"
#include "server/helpers/common/confine.h"

#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <openssl/evp.h>
#include <string.h>
#include <sys/mount.h>
#include <unistd.h>

enum { HASH_BYTES = 32, BLOCK_BYTES = 64 << 10 };

struct digest {
    EVP_MD *method;
    EVP_MD_CTX *context;
    bool failed;
    bool disk; /* the host chooses the owner of a disk's files, and may enlarge them */
    /* The records are hashed one by one and added up, because file systems list files in different orders. */
    uint8_t sum[HASH_BYTES];
};

static void add_number(struct digest *digest, int64_t number)
{
    const uint64_t bytes = htole64((uint64_t)number);
    digest->failed |= EVP_DigestUpdate(digest->context, &bytes, sizeof bytes) != 1;
}

static void add_bytes(struct digest *digest, const void *data, size_t length)
{
    add_number(digest, (int64_t)length);
    digest->failed |= EVP_DigestUpdate(digest->context, data, length) != 1;
}

static void begin_record(struct digest *digest, const char *path, const char *attribute)
{
    digest->failed |= EVP_DigestInit_ex(digest->context, digest->method, NULL) != 1;
    add_bytes(digest, path, strlen(path));
    add_bytes(digest, attribute, strlen(attribute));
}

static void end_record(struct digest *digest)
{
    uint8_t hash[HASH_BYTES] = {0};
    digest->failed |= EVP_DigestFinal_ex(digest->context, hash, NULL) != 1;
    for (unsigned i = 0, carry = 0; i < HASH_BYTES; i++, carry >>= 8) {
        carry += (unsigned)digest->sum[i] + hash[i];
        digest->sum[i] = (uint8_t)carry;
    }
}

/* Blocks of zeros are left out, so that holes make no difference and need not be read. */
static int add_content(struct digest *digest, int file, const char *path, struct error *err)
{
    static const uint8_t zeros[BLOCK_BYTES];
    static uint8_t block[BLOCK_BYTES];
    for (off_t at = 0; (at = lseek(file, at, SEEK_DATA)) >= 0; at += BLOCK_BYTES) {
        at -= at % BLOCK_BYTES;
        ssize_t length = pread(file, block, BLOCK_BYTES, at);
        if (length < 0) {
            return error_errno(err, errno, "Failed to read \"%.200s\"", path);
        }
        if (memcmp(block, zeros, (size_t)length) != 0) {
            while (length > 0 && block[length - 1] == 0) {
                length--;
            }
            add_number(digest, at);
            add_bytes(digest, block, (size_t)length);
        }
    }
    return errno == ENXIO ? STATUS_OK : error_errno(err, errno, "Failed to read \"%.200s\"", path);
}

static void add_attributes(struct digest *digest, struct archive_entry *entry)
{
    const char *name = NULL;
    const void *value = NULL;
    size_t size = 0;
    archive_entry_xattr_reset(entry);
    while (archive_entry_xattr_next(entry, &name, &value, &size) == ARCHIVE_OK) {
        if (str_prefix(name, "user.")) {
            begin_record(digest, archive_entry_pathname(entry), name);
            add_bytes(digest, value, size);
            end_record(digest);
        }
    }
}

static int add_file(void *ud, struct archive_entry *entry, int file, struct error *err)
{
    struct digest *digest = ud;
    const char *path = archive_entry_pathname(entry), *link = archive_entry_symlink(entry);
    /* Sockets, pipes and device nodes hold no data, and not every copy can have them. */
    if (!str_prefix(path, "./rootfs/") || str_eq(path, "./rootfs/lost+found") ||
        (file < 0 && link == NULL && archive_entry_filetype(entry) != AE_IFDIR)) {
        return STATUS_OK;
    }
    if (!digest->disk) {
        add_attributes(digest, entry);
    }
    begin_record(digest, path, "");
    if (!digest->disk) {
        add_number(digest, archive_entry_mode(entry));
        add_number(digest, archive_entry_uid(entry));
        add_number(digest, archive_entry_gid(entry));
        add_number(digest, file >= 0 ? archive_entry_size(entry) : 0);
    }
    if (link != NULL) {
        add_bytes(digest, link, strlen(link));
    }
    const int status = file >= 0 ? add_content(digest, file, path, err) : STATUS_OK;
    end_record(digest);
    return status;
}

static int digest_tree(void *ud, json_t *out, struct error *err)
{
    struct digest *digest = ud;
    char text[2 * HASH_BYTES + 1];
    if (helper__walk_tree(true, add_file, digest, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < HASH_BYTES; i++) {
        snprintf(text + 2 * i, 3, "%02x", digest->sum[i]);
    }
    json_object_set_new(out, "digest", json_string(text));
    return digest->failed ? error_set(err, STATUS_INTERNAL, "Failed to compute a hash") : STATUS_OK;
}

/* On btrfs, a new access time is a change, which the next update of the replicas would send. Returns a mount that must
 * stay open while the volume is read, or -1. A host that is a container may refuse the change. */
static int keep_access_times(struct confined *volume)
{
    struct mount_attr no_times = {.attr_set = MOUNT_ATTR_NOATIME, .attr_clr = MOUNT_ATTR__ATIME};
    const int tree = open_tree(volume->folder, "", AT_EMPTY_PATH | AT_RECURSIVE | OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC);
    const int folder =
        tree >= 0 && mount_setattr(tree, "", AT_EMPTY_PATH | AT_RECURSIVE, &no_times, sizeof no_times) == 0
            ? openat(tree, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC)
            : -1;
    if (folder >= 0) {
        close(volume->folder);
        volume->folder = folder;
    }
    return tree;
}

/* Input: "volume", "size" (of its UID/GID map) and "disk". Output: "digest". */
int helper__digest(const json_t *in, json_t *out, struct error *err)
{
    struct confined volume;
    if (helper__open_volume(helper__text(in, "volume"), helper__number(in, "size", 0), &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int tree = keep_access_times(&volume);
    /* OpenSSL must read its configuration before the volume becomes the root directory. */
    struct digest digest = {.method = EVP_MD_fetch(NULL, "SHA256", NULL),
                            .context = EVP_MD_CTX_new(),
                            .disk = json_is_true(json_object_get(in, "disk"))};
    const int status =
        digest.method != NULL && digest.context != NULL && EVP_DigestInit_ex(digest.context, digest.method, NULL) == 1
            ? helper__query_confined(&volume, digest_tree, &digest, out, err)
            : error_set(err, STATUS_INTERNAL, "SHA-256 is not available");
    EVP_MD_CTX_free(digest.context);
    EVP_MD_free(digest.method);
    helper__close_volume(&volume);
    if (tree >= 0) {
        close(tree);
    }
    return status;
}
