/* See fingerprint.h. */
#include "fingerprint.h"

#include "proto/core/core.h"
#include <errno.h>
#include <fts.h>
#include <linux/magic.h>
#include <sys/stat.h>
#include <sys/statfs.h>

enum { ZFS_MAGIC = 0x2fc12fc1, SHA256_BYTES = 32 };

struct timespec fingerprint__now(void)
{
    struct timespec now = {0};
    clock_gettime(CLOCK_REALTIME_COARSE, &now);
    return now;
}

void fingerprint__begin(struct fingerprint *fingerprint, struct timespec began)
{
    *fingerprint = (struct fingerprint){.digest = EVP_MD_CTX_new(), .began = began, .reliable = true};
    if (fingerprint->digest == NULL || EVP_DigestInit_ex(fingerprint->digest, EVP_sha256(), NULL) != 1) {
        core_oom();
    }
}

/* tmpfs never writes pages back, and the times of a network file system come from another clock. */
static bool keeps_change_times(const char *path)
{
    struct statfs fs;
    return statfs(path, &fs) == 0 && (fs.f_type == EXT4_SUPER_MAGIC || fs.f_type == XFS_SUPER_MAGIC ||
                                      fs.f_type == BTRFS_SUPER_MAGIC || fs.f_type == ZFS_MAGIC);
}

/* Some file systems store whole seconds. */
static bool is_settled(struct timespec changed, struct timespec began)
{
    if (changed.tv_sec != began.tv_sec) {
        return changed.tv_sec < began.tv_sec;
    }
    return changed.tv_nsec != 0 && changed.tv_nsec < began.tv_nsec;
}

static bool is_root_directory(const FTSENT *entry)
{
    return entry->fts_level == 1 && str_eq(entry->fts_name, "rootfs");
}

/* Only the volume's directory and `rootfs` were flushed, so other mounts make the result unreliable. */
static bool is_on_known_file_system(const FTSENT *entry)
{
    if (entry->fts_level == 0 || is_root_directory(entry)) {
        return keeps_change_times(entry->fts_path);
    }
    return entry->fts_statp->st_dev == (dev_t)entry->fts_parent->fts_number;
}

static bool add_entry(struct fingerprint *fingerprint, FTSENT *entry)
{
    if (entry->fts_info == FTS_NS || entry->fts_info == FTS_DNR || entry->fts_info == FTS_ERR ||
        entry->fts_info == FTS_DC) {
        return false;
    }
    const struct stat *file = entry->fts_statp;
    const int64_t facts[] = {entry->fts_level,     (int64_t)file->st_ino, file->st_mode,        file->st_size,
                             file->st_ctim.tv_sec, file->st_ctim.tv_nsec, file->st_mtim.tv_sec, file->st_mtim.tv_nsec};
    entry->fts_number = (long)file->st_dev;
    return is_on_known_file_system(entry) && is_settled(file->st_ctim, fingerprint->began) &&
           EVP_DigestUpdate(fingerprint->digest, facts, sizeof facts) == 1 &&
           EVP_DigestUpdate(fingerprint->digest, entry->fts_name, entry->fts_namelen + 1U) == 1;
}

void fingerprint__add(struct fingerprint *fingerprint, const char *volume, bool with_root)
{
    FTS *walk = fts_open((char *const[]){(char *)volume, NULL}, FTS_PHYSICAL | FTS_COMFOLLOW | FTS_NOCHDIR, NULL);
    if (walk == NULL) {
        fingerprint->reliable = false;
        return;
    }
    while (fingerprint->reliable) {
        errno = 0;
        FTSENT *entry = fts_read(walk);
        if (entry == NULL) {
            fingerprint->reliable = errno == 0;
            break;
        }
        if (entry->fts_info == FTS_DP) {
            continue;
        }
        if (!with_root && is_root_directory(entry)) {
            fts_set(walk, entry, FTS_SKIP);
        } else {
            fingerprint->reliable = add_entry(fingerprint, entry);
        }
    }
    fts_close(walk);
}

void fingerprint__end(struct fingerprint *fingerprint, char out[FILES_FINGERPRINT_SIZE])
{
    uint8_t hash[EVP_MAX_MD_SIZE];
    out[0] = '\0';
    if (fingerprint->reliable && EVP_DigestFinal_ex(fingerprint->digest, hash, NULL) == 1) {
        hex_encode(hash, SHA256_BYTES, out);
    }
    EVP_MD_CTX_free(fingerprint->digest);
}
