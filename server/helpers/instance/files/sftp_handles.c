/* Files and directories that a client has opened; see sftp.h. The container's pipes and devices are not opened, except
 * harmless devices. */
#include "sftp.h"

#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { READ_BYTES_MAX = 256 << 10, NAMES_AT_A_TIME = 100 };

enum open_flag {
    OPEN_READ = 1,
    OPEN_WRITE = 2,
    OPEN_APPEND = 4,
    OPEN_CREATE = 8,
    OPEN_TRUNCATE = 16,
    OPEN_EXCLUSIVE = 32
};

static struct handle *take_handle(struct sftp *s)
{
    uint32_t len, number = SFTP_HANDLES_MAX;
    const uint8_t *bytes = sftp__take_bytes(&s->wire, &len);
    if (len == sizeof(number)) {
        memcpy(&number, bytes, sizeof(number));
    }
    return number < SFTP_HANDLES_MAX && s->handles[number].used ? &s->handles[number] : NULL;
}

/* Takes the descriptor or the directory. If `fd` is -1, it answers with errno. */
static void answer_handle(struct sftp *s, int fd, DIR *folder)
{
    uint32_t number = 0;
    while (number < SFTP_HANDLES_MAX && s->handles[number].used) {
        number++;
    }
    if (fd < 0 || number == SFTP_HANDLES_MAX) {
        if (folder) {
            closedir(folder);
        } else if (fd >= 0) {
            close(fd);
        }
        errno = fd < 0 ? errno : EMFILE;
        sftp__answer_result(&s->wire, -1);
        return;
    }
    s->handles[number] = (struct handle){true, fd, folder};
    size_t at = sftp__begin(&s->wire, ANSWER_HANDLE);
    sftp__put_u32(&s->wire, sizeof(number));
    buf_add(&s->wire.out, &number, sizeof(number));
    sftp__finish(&s->wire, at);
}

static void close_handle(struct handle *handle)
{
    if (handle->folder) {
        closedir(handle->folder);
    } else {
        close(handle->fd);
    }
    handle->used = false;
}

void sftp__close(struct sftp *s)
{
    struct handle *handle = take_handle(s);
    if (handle) {
        close_handle(handle);
        sftp__answer_result(&s->wire, 0);
    } else if (!s->wire.bad) {
        sftp__answer_status(&s->wire, FAILURE, "Bad handle");
    }
}

void sftp__close_all(struct sftp *s)
{
    for (size_t i = 0; i < SFTP_HANDLES_MAX; i++) {
        if (s->handles[i].used) {
            close_handle(&s->handles[i]);
        }
    }
}

/* ---- files ---- */

static int open_flags(uint32_t flags)
{
    int out = !(flags & OPEN_WRITE) ? O_RDONLY : flags & OPEN_READ ? O_RDWR : O_WRONLY;
    return out | (flags & OPEN_APPEND ? O_APPEND : 0) | (flags & OPEN_TRUNCATE && flags & OPEN_WRITE ? O_TRUNC : 0);
}

static int open_file(struct sftp *s, const char *path, uint32_t flags, const struct attributes *wanted)
{
    struct stat st;
    int item = file__find(path, 0), file = -1;
    if (item < 0 && errno == ENOENT && flags & OPEN_CREATE) {
        mode_t mode = wanted->has & HAS_MODE ? wanted->mode & FILE_PERMISSIONS : FILE_MODE;
        file = helper__open_within(AT_FDCWD, path, open_flags(flags) | O_CREAT | O_EXCL | O_NOCTTY, (int)mode,
                                   RESOLVE_IN_ROOT | RESOLVE_NO_MAGICLINKS);
        s->has_changed = s->has_changed || file >= 0;
        return file;
    }
    if (item < 0 || fstat(item, &st) < 0) {
        return -1;
    }
    if (flags & OPEN_CREATE && flags & OPEN_EXCLUSIVE) {
        errno = EEXIST;
    } else if (S_ISDIR(st.st_mode) && !(flags & OPEN_WRITE)) {
        file = file__open_found(s->work, item, O_RDONLY); /* clients open a path before they ask for its type */
    } else if (!S_ISREG(st.st_mode) && !file__harmless_device(s->work, &st)) {
        errno = S_ISDIR(st.st_mode) ? EISDIR : EACCES;
    } else {
        file = file__open_found(s->work, item, open_flags(flags));
        s->has_changed = s->has_changed || (file >= 0 && (open_flags(flags) & O_TRUNC) != 0);
    }
    int reason = errno;
    close(item);
    errno = reason;
    return file;
}

void sftp__open(struct sftp *s)
{
    char *path = sftp__take_path(&s->wire);
    uint32_t flags = sftp__take_u32(&s->wire);
    const struct attributes wanted = sftp__take_attributes(&s->wire);
    if (!s->wire.bad) {
        answer_handle(s, open_file(s, path, flags, &wanted), NULL);
    }
    free(path);
}

void sftp__read(struct sftp *s)
{
    const struct handle *handle = take_handle(s);
    uint64_t offset = sftp__take_u64(&s->wire);
    uint32_t len = sftp__take_u32(&s->wire);
    if (s->wire.bad) {
        return;
    }
    if (!handle || handle->folder) {
        sftp__answer_status(&s->wire, FAILURE, "Bad handle");
        return;
    }
    len = len < READ_BYTES_MAX ? len : READ_BYTES_MAX;
    size_t at = sftp__begin(&s->wire, ANSWER_DATA);
    sftp__put_u32(&s->wire, 0);
    char *data = buf_grow(&s->wire.out, len);
    ssize_t n = pread(handle->fd, data, len, (off_t)offset);
    if (n <= 0) {
        s->wire.out.len = at;
        if (n == 0) {
            sftp__answer_status(&s->wire, END_OF_FILE, "End of file");
        } else {
            sftp__answer_result(&s->wire, -1);
        }
        return;
    }
    uint32_t size = htobe32((uint32_t)n);
    memcpy(data - sizeof(size), &size, sizeof(size));
    s->wire.out.len -= len - (size_t)n;
    sftp__finish(&s->wire, at);
}

void sftp__write(struct sftp *s)
{
    const struct handle *handle = take_handle(s);
    uint64_t offset = sftp__take_u64(&s->wire);
    uint32_t len;
    const uint8_t *data = sftp__take_bytes(&s->wire, &len);
    if (s->wire.bad) {
        return;
    }
    if (!handle || handle->folder) {
        sftp__answer_status(&s->wire, FAILURE, "Bad handle");
        return;
    }
    ssize_t n = 0;
    for (uint32_t done = 0; done < len && n >= 0; done += n > 0 ? (uint32_t)n : 0) {
        n = pwrite(handle->fd, data + done, len - done, (off_t)(offset + done));
        n = n < 0 && errno == EINTR ? 0 : n;
        s->has_changed = s->has_changed || n > 0;
    }
    sftp__answer_result(&s->wire, n < 0 ? -1 : 0);
}

void sftp__fstat(struct sftp *s)
{
    struct stat st;
    const struct handle *handle = take_handle(s);
    if (s->wire.bad) {
        return;
    }
    if (!handle || fstat(handle->fd, &st) < 0) {
        sftp__answer_status(&s->wire, FAILURE, "Bad handle");
        return;
    }
    size_t at = sftp__begin(&s->wire, ANSWER_ATTRS);
    sftp__put_attributes(&s->wire, &st);
    sftp__finish(&s->wire, at);
}

void sftp__fsetstat(struct sftp *s)
{
    const struct handle *handle = take_handle(s);
    const struct attributes wanted = sftp__take_attributes(&s->wire);
    if (handle && !s->wire.bad) {
        s->has_changed = true;
        sftp__answer_result(&s->wire, sftp__set_attributes(s, handle->fd, &wanted));
    } else if (!s->wire.bad) {
        sftp__answer_status(&s->wire, FAILURE, "Bad handle");
    }
}

void sftp__fsync(struct sftp *s)
{
    const struct handle *handle = take_handle(s);
    if (!s->wire.bad) {
        sftp__answer_result(&s->wire, handle ? fsync(handle->fd) : (errno = EBADF, -1));
    }
}

/* ---- directories ---- */

void sftp__opendir(struct sftp *s)
{
    char *path = sftp__take_path(&s->wire);
    if (!s->wire.bad) {
        int item = file__find(path, O_DIRECTORY);
        int fd = item < 0 ? -1 : file__open_found(s->work, item, O_RDONLY | O_DIRECTORY);
        DIR *folder = fd < 0 ? NULL : fdopendir(fd);
        answer_handle(s, folder ? fd : -1, folder);
        if (item >= 0) {
            close(item);
        }
    }
    free(path);
}

void sftp__readdir(struct sftp *s)
{
    const struct handle *handle = take_handle(s);
    if (!handle || !handle->folder) {
        if (!s->wire.bad) {
            sftp__answer_status(&s->wire, FAILURE, "Bad handle");
        }
        return;
    }
    uint32_t count = 0;
    size_t at = sftp__begin(&s->wire, ANSWER_NAME), place = s->wire.out.len;
    sftp__put_u32(&s->wire, 0);
    for (const struct dirent *entry; count < NAMES_AT_A_TIME && (entry = readdir(handle->folder));) {
        struct stat st;
        if (fstatat(handle->fd, entry->d_name, &st, AT_SYMLINK_NOFOLLOW) == 0) { /* otherwise it has been deleted */
            sftp__put_text(&s->wire, entry->d_name);
            sftp__put_long_name(&s->wire, entry->d_name, &st);
            sftp__put_attributes(&s->wire, &st);
            count++;
        }
    }
    if (count == 0) {
        s->wire.out.len = at;
        sftp__answer_status(&s->wire, END_OF_FILE, "End of file");
        return;
    }
    uint32_t told = htobe32(count);
    memcpy(s->wire.out.data + place, &told, sizeof(told));
    sftp__finish(&s->wire, at);
}
