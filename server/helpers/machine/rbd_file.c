/* See rbd_file.h. The file's attributes are those of the stand-in, so they need no connection. Permissions are not
 * checked: as for any disk, only the owner of the volume's directory reaches the file. */
#define FUSE_USE_VERSION 31
#include "rbd_file.h"

#include "proto/core/core.h"
#include "raw_image.h"
#include "server/model/storage/raw_image_usage.h"
#include <errno.h>
#include <fuse_lowlevel.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>
#include <time.h>
#include <unistd.h>

enum {
    PREFERRED_IO_BYTES = 1 << 20,
    USAGE_WAIT_S = 1,       /* for a count; the previous one is reported meanwhile */
    USAGE_AGE_MS = 5000,    /* a count is used so long, */
    USAGE_AGE_FACTOR = 100, /* or so many times as long as it took */
};

static struct {
    int stand_in;
    const struct client_settings *settings;
    atomic_bool lost_write;  /* since the last fsync(); most programs ignore the result of close() */
    pthread_mutex_t resizes; /* serializes the changes of the size */
} file = {.resizes = PTHREAD_MUTEX_INITIALIZER};

static struct {
    pthread_mutex_t lock; /* protects all fields */
    pthread_cond_t counted;
    int64_t bytes, valid_until_ms;
    bool is_counting;
} usage = {PTHREAD_MUTEX_INITIALIZER, PTHREAD_COND_INITIALIZER, -1};

static struct client *client_of(const struct fuse_file_info *info)
{
    return (struct client *)(uintptr_t)info->fh; /* NOLINT(performance-no-int-to-ptr): libfuse's handle is a number */
}

/* Other errors, such as ENOENT, would have a meaning for the caller that they lack here. */
static void reply(fuse_req_t request, int64_t result)
{
    const bool is_plain = result == 0 || result == -ENOSPC || result == -EDQUOT || result == -EFBIG;
    fuse_reply_err(request, is_plain ? (int)-result : EIO);
}

static int64_t read_size(void)
{
    struct stat st;
    return fstat(file.stand_in, &st) == 0 ? st.st_size : -EIO;
}

/* ---- usage ---- */

static void *count_usage(void *unused)
{
    const int64_t start_ms = time_mono_ms();
    struct client *client = client__acquire(file.settings);
    const int64_t bytes = client__count_data(client), now_ms = time_mono_ms();
    pthread_mutex_lock(&usage.lock);
    usage.bytes = bytes;
    usage.valid_until_ms = now_ms + MAX(USAGE_AGE_MS, bytes >= 0 ? USAGE_AGE_FACTOR * (now_ms - start_ms) : 0);
    usage.is_counting = false;
    pthread_cond_broadcast(&usage.counted);
    pthread_mutex_unlock(&usage.lock);
    client__release(client);
    return NULL;
}

/* A list of many machines must not wait for each. Only a first count, or one after a write here, is awaited. */
static bool update_usage(void)
{
    pthread_t thread;
    struct timespec until;
    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += USAGE_WAIT_S;
    pthread_mutex_lock(&usage.lock);
    if (!usage.is_counting && time_mono_ms() >= usage.valid_until_ms &&
        pthread_create(&thread, NULL, count_usage, NULL) == 0) {
        pthread_detach(thread);
        usage.is_counting = true;
        while (usage.valid_until_ms == 0 && pthread_cond_timedwait(&usage.counted, &usage.lock, &until) == 0) {
        }
    }
    const bool known = usage.bytes >= 0;
    pthread_mutex_unlock(&usage.lock);
    return known;
}

static int note_change(void)
{
    pthread_mutex_lock(&usage.lock);
    usage.valid_until_ms = 0;
    pthread_mutex_unlock(&usage.lock);
    return futimens(file.stand_in, NULL) == 0 ? 0 : -errno;
}

/* ---- attributes ---- */

static void on_init(void *ud, struct fuse_conn_info *connection)
{
    connection->want &= ~(unsigned)(FUSE_CAP_ATOMIC_O_TRUNC | FUSE_CAP_AUTO_INVAL_DATA);
}

/* A machine's writes bypass this program. Copies that skip unchanged files compare the change time. */
static void on_getattr(fuse_req_t request, fuse_ino_t inode, struct fuse_file_info *info)
{
    struct stat st;
    if (fstat(file.stand_in, &st) < 0) {
        reply(request, -errno);
        return;
    }
    if (raw_image_has_machine(file.stand_in)) {
        clock_gettime(CLOCK_REALTIME, &st.st_ctim);
    }
    pthread_mutex_lock(&usage.lock);
    st.st_blocks = (usage.bytes >= 0 ? usage.bytes : st.st_size) / S_BLKSIZE; /* estimates must not be too low */
    pthread_mutex_unlock(&usage.lock);
    st.st_blksize = PREFERRED_IO_BYTES;
    fuse_reply_attr(request, &st, 0);
}

/* After a crash, the stand-in may be larger than the image, but never smaller: a copy would lack the guest's data. */
static int resize(off_t size)
{
    struct client *client = client__acquire(file.settings);
    pthread_mutex_lock(&file.resizes);
    int result = size > read_size() && (ftruncate(file.stand_in, size) < 0 || fsync(file.stand_in) < 0) ? -errno : 0;
    if (result == 0 && (result = client__resize(client, size)) == 0) {
        result = ftruncate(file.stand_in, size) == 0 ? note_change() : -errno;
    }
    pthread_mutex_unlock(&file.resizes);
    client__release(client);
    return result;
}

static struct timespec choose_time(int fields, int given, int now, struct timespec time)
{
    if ((fields & now) != 0) {
        return (struct timespec){.tv_nsec = UTIME_NOW};
    }
    return (fields & given) != 0 ? time : (struct timespec){.tv_nsec = UTIME_OMIT};
}

static void on_setattr(fuse_req_t request, fuse_ino_t inode, struct stat *st, int fields, struct fuse_file_info *info)
{
    const struct timespec times[] = {choose_time(fields, FUSE_SET_ATTR_ATIME, FUSE_SET_ATTR_ATIME_NOW, st->st_atim),
                                     choose_time(fields, FUSE_SET_ATTR_MTIME, FUSE_SET_ATTR_MTIME_NOW, st->st_mtim)};
    const uid_t uid = (fields & FUSE_SET_ATTR_UID) != 0 ? st->st_uid : (uid_t)-1;
    const gid_t gid = (fields & FUSE_SET_ATTR_GID) != 0 ? st->st_gid : (gid_t)-1;
    int result = (fields & FUSE_SET_ATTR_SIZE) != 0 ? resize(st->st_size) : 0;
    if (result == 0 &&
        (((fields & (FUSE_SET_ATTR_UID | FUSE_SET_ATTR_GID)) != 0 && fchown(file.stand_in, uid, gid) < 0) ||
         ((fields & FUSE_SET_ATTR_MODE) != 0 && fchmod(file.stand_in, st->st_mode & ACCESSPERMS) < 0) ||
         futimens(file.stand_in, times) < 0)) {
        result = -errno;
    }
    if (result < 0) {
        reply(request, result);
    } else {
        on_getattr(request, inode, info);
    }
}

/* Writers stop before a file system is full. An image has no such limit, and a full Ceph pool delays writes. */
static void on_statfs(fuse_req_t request, fuse_ino_t inode)
{
    const struct statvfs fs = {.f_bsize = PREFERRED_IO_BYTES,
                               .f_frsize = PREFERRED_IO_BYTES,
                               .f_blocks = INT32_MAX,
                               .f_bfree = INT32_MAX,
                               .f_bavail = INT32_MAX};
    fuse_reply_statfs(request, &fs);
}

static void on_getxattr(fuse_req_t request, fuse_ino_t inode, const char *name, size_t size)
{
    fuse_reply_err(request, str_eq(name, RAW_IMAGE_USAGE_ATTRIBUTE) && !update_usage() ? EAGAIN : ENODATA);
}

static void on_listxattr(fuse_req_t request, fuse_ino_t inode, size_t size)
{
    if (size == 0) {
        fuse_reply_xattr(request, 0);
    } else {
        fuse_reply_buf(request, NULL, 0);
    }
}

/* ---- the open file ---- */

/* The kernel drops its cache at each open. While a machine writes, there must be none. */
static void on_open(fuse_req_t request, fuse_ino_t inode, struct fuse_file_info *info)
{
    struct client *client = client__acquire(file.settings);
    info->fh = (uintptr_t)client;
    info->direct_io = raw_image_has_machine(file.stand_in);
    if (fuse_reply_open(request, info) != 0) {
        client__release(client);
    }
}

static void on_release(fuse_req_t request, fuse_ino_t inode, struct fuse_file_info *info)
{
    struct client *client = client_of(info);
    reply(request, 0);
    client__release(client);
}

static void on_flush(fuse_req_t request, fuse_ino_t inode, struct fuse_file_info *info)
{
    const int result = client__flush(client_of(info));
    if (result < 0) {
        atomic_store(&file.lost_write, true);
    }
    reply(request, result);
}

static void on_fsync(fuse_req_t request, fuse_ino_t inode, int only_data, struct fuse_file_info *info)
{
    int result = client__flush(client_of(info));
    if (atomic_exchange(&file.lost_write, false) || (only_data == 0 && fsync(file.stand_in) < 0)) {
        result = -EIO;
    }
    reply(request, result);
}

static void on_read(fuse_req_t request, fuse_ino_t inode, size_t size, off_t offset, struct fuse_file_info *info)
{
    const int64_t end = read_size();
    const size_t count = offset < end ? MIN(size, (size_t)(end - offset)) : 0;
    char *data = xmalloc(count + 1);
    const int64_t result = count > 0 ? client__read(client_of(info), offset, count, data) : MIN(end, 0);
    if (result < 0) {
        reply(request, result);
    } else {
        fuse_reply_buf(request, data, count);
    }
    free(data);
}

static void on_write(fuse_req_t request, fuse_ino_t inode, const char *data, size_t size, off_t offset,
                     struct fuse_file_info *info)
{
    const off_t end = offset + (off_t)size;
    pthread_mutex_lock(&file.resizes);
    int result = end > read_size() && ftruncate(file.stand_in, end) < 0 ? -errno : note_change();
    pthread_mutex_unlock(&file.resizes);
    if (result < 0 || (result = client__write(client_of(info), offset, size, data)) < 0) {
        reply(request, result);
    } else {
        fuse_reply_write(request, size);
    }
}

static void on_fallocate(fuse_req_t request, fuse_ino_t inode, int mode, off_t offset, off_t size,
                         struct fuse_file_info *info)
{
    if (mode != (FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE)) {
        fuse_reply_err(request, EOPNOTSUPP);
        return;
    }
    const int result = note_change();
    reply(request, result < 0 ? result : client__zero(client_of(info), offset, size));
}

/* The kernel passes on only SEEK_DATA and SEEK_HOLE. */
static void on_lseek(fuse_req_t request, fuse_ino_t inode, off_t offset, int whence, struct fuse_file_info *info)
{
    const int64_t end = read_size();
    const bool is_within = offset >= 0 && offset < end;
    const int64_t found =
        is_within ? (whence == SEEK_DATA ? client__find_data : client__find_hole)(client_of(info), offset, end) : end;
    if (found < 0) {
        reply(request, found);
    } else if (!is_within || (whence == SEEK_DATA && found == end)) {
        fuse_reply_err(request, ENXIO);
    } else {
        fuse_reply_lseek(request, found);
    }
}

bool rbd_file__serve(int device, int stand_in, const struct client_settings *settings)
{
    static const struct fuse_lowlevel_ops operations = {.init = on_init,
                                                        .getattr = on_getattr,
                                                        .setattr = on_setattr,
                                                        .statfs = on_statfs,
                                                        .getxattr = on_getxattr,
                                                        .listxattr = on_listxattr,
                                                        .open = on_open,
                                                        .release = on_release,
                                                        .flush = on_flush,
                                                        .fsync = on_fsync,
                                                        .read = on_read,
                                                        .write = on_write,
                                                        .fallocate = on_fallocate,
                                                        .lseek = on_lseek};
    char *words[] = {"covey-rbd", NULL}, path[32];
    struct fuse_args arguments = FUSE_ARGS_INIT(1, words);
    file.stand_in = stand_in;
    file.settings = settings;
    snprintf(path, sizeof path, "/dev/fd/%d", device); /* libfuse's name for a mount that exists */
    struct fuse_session *session = fuse_session_new(&arguments, &operations, sizeof operations, NULL);
    return session != NULL && fuse_session_mount(session, path) == 0 && fuse_session_loop_mt(session, 0) == 0;
}
