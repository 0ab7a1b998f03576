/* See fingerprint.h. */
#include "fingerprint.h"

#include "proto/core/core.h"
#include "server/model/unchanged.h"
#include <errno.h>
#include <fts.h>
#include <sys/stat.h>

enum { SHA256_BYTES = 32, SMALL_FILE_BYTES_MAX = 1 << 20 };

void fingerprint__begin(struct fingerprint *fingerprint, int64_t began_ns)
{
    *fingerprint = (struct fingerprint){.digest = EVP_MD_CTX_new(), .began_ns = began_ns, .reliable = true};
    if (fingerprint->digest == NULL || EVP_DigestInit_ex(fingerprint->digest, EVP_sha256(), NULL) != 1) {
        core_oom();
    }
}

static bool is_root_directory(const FTSENT *entry)
{
    return entry->fts_level == 1 && str_eq(entry->fts_name, "rootfs");
}

/* The volume's directory and `rootfs` may be two file systems. Only those were flushed, so other mounts make the result
 * unreliable. */
static bool find_baseline(struct fingerprint *fingerprint, FTSENT *entry, struct unchanged_baseline baselines[2])
{
    if (entry->fts_level > 0 && !is_root_directory(entry)) {
        entry->fts_pointer = entry->fts_parent->fts_pointer;
        return entry->fts_statp->st_dev == (dev_t)entry->fts_parent->fts_number;
    }
    struct unchanged_baseline *own = entry->fts_pointer = &baselines[entry->fts_level];
    *own = unchanged_baseline_of(entry->fts_path, fingerprint->began_ns);
    return own->epoch != 0 && EVP_DigestUpdate(fingerprint->digest, &own->epoch, sizeof own->epoch) == 1;
}

/* Only covey writes the few files beside `rootfs`. Where their times prove nothing, their contents are compared. */
static bool add_contents(struct fingerprint *fingerprint, const FTSENT *entry)
{
    struct buf contents = {0};
    const bool added = entry->fts_info != FTS_F ||
                       (file_read(entry->fts_path, SMALL_FILE_BYTES_MAX, &contents, ERROR_IGNORED) == STATUS_OK &&
                        EVP_DigestUpdate(fingerprint->digest, contents.data, contents.len) == 1);
    buf_free(&contents);
    return added;
}

static bool add_entry(struct fingerprint *fingerprint, FTSENT *entry, struct unchanged_baseline baselines[2],
                      bool with_root)
{
    if (entry->fts_info == FTS_NS || entry->fts_info == FTS_DNR || entry->fts_info == FTS_ERR ||
        entry->fts_info == FTS_DC || !find_baseline(fingerprint, entry, baselines)) {
        return false;
    }
    const struct unchanged_baseline *baseline = entry->fts_pointer;
    const struct stat *file = entry->fts_statp;
    const int64_t facts[] = {entry->fts_level,     (int64_t)file->st_ino, file->st_mode,        file->st_size,
                             file->st_ctim.tv_sec, file->st_ctim.tv_nsec, file->st_mtim.tv_sec, file->st_mtim.tv_nsec};
    entry->fts_number = (long)file->st_dev;
    const bool is_known = baseline->taken_ns == 0 && !with_root ? add_contents(fingerprint, entry)
                                                                : unchanged_is_settled(*baseline, file->st_ctim);
    return is_known && EVP_DigestUpdate(fingerprint->digest, facts, sizeof facts) == 1 &&
           EVP_DigestUpdate(fingerprint->digest, entry->fts_name, entry->fts_namelen + 1U) == 1;
}

void fingerprint__add(struct fingerprint *fingerprint, const char *volume, bool with_root)
{
    struct unchanged_baseline baselines[2] = {{0}, {0}};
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
            fingerprint->reliable = add_entry(fingerprint, entry, baselines, with_root);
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
