/* `sftp`: serves a container's files with SFTP version 3 in OpenSSH's dialect. That is draft-ietf-secsh-filexfer-02
 * with OpenSSH's order of a link's paths and some of its extensions. The child's root directory is the container's; see
 * files.c.
 *
 * Requests come from "aside" and answers go to "stream". They are handled in order, by the functions of
 * sftp_handles.c and sftp_paths.c. */
#include "sftp.h"

#include <endian.h>
#include <errno.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    VERSION = 3,
    PACKET_BYTES_MAX = 300 << 10, /* for a request; OpenSSH's limit is 256 KiB */
    OUT_BYTES_MAX = 512 << 10,    /* answers are buffered while more requests are waiting */
};

enum request {
    SERVED = 256, /* not a valid packet type */
    INIT = 1,
    OPEN = 3,
    CLOSE,
    READ,
    WRITE,
    LSTAT,
    FSTAT,
    SETSTAT,
    FSETSTAT,
    OPENDIR,
    READDIR,
    REMOVE,
    MKDIR,
    RMDIR,
    REALPATH,
    STAT,
    RENAME,
    READLINK,
    SYMLINK,
    EXTENDED = 200,
};

static const char *const extensions[][2] = {{"posix-rename@openssh.com", "1"},
                                            {"statvfs@openssh.com", "2"},
                                            {"hardlink@openssh.com", "1"},
                                            {"fsync@openssh.com", "1"}};

static void do_extended(struct sftp *s)
{
    char *name = sftp__take_text(&s->wire);
    if (str_eq(name, extensions[0][0])) {
        sftp__rename_over(s);
    } else if (str_eq(name, extensions[1][0])) {
        sftp__statvfs(s);
    } else if (str_eq(name, extensions[2][0])) {
        sftp__hardlink(s);
    } else if (str_eq(name, extensions[3][0])) {
        sftp__fsync(s);
    } else if (!s->wire.bad) {
        sftp__answer_status(&s->wire, UNSUPPORTED, "Operation unsupported");
    }
    free(name);
}

static void do_init(struct sftp *s)
{
    size_t at = s->wire.out.len;
    sftp__put_u32(&s->wire, 0);
    sftp__put_u8(&s->wire, ANSWER_VERSION);
    sftp__put_u32(&s->wire, VERSION);
    for (size_t i = 0; i < countof(extensions); i++) {
        sftp__put_text(&s->wire, extensions[i][0]);
        sftp__put_text(&s->wire, extensions[i][1]);
    }
    sftp__finish(&s->wire, at);
}

static const struct {
    enum request type;
    void (*serve)(struct sftp *s);
} requests[] = {
    {OPEN, sftp__open},         {CLOSE, sftp__close},       {READ, sftp__read},       {WRITE, sftp__write},
    {LSTAT, sftp__lstat},       {FSTAT, sftp__fstat},       {SETSTAT, sftp__setstat}, {FSETSTAT, sftp__fsetstat},
    {OPENDIR, sftp__opendir},   {READDIR, sftp__readdir},   {REMOVE, sftp__remove},   {MKDIR, sftp__mkdir},
    {RMDIR, sftp__rmdir},       {REALPATH, sftp__realpath}, {STAT, sftp__stat},       {RENAME, sftp__rename},
    {READLINK, sftp__readlink}, {SYMLINK, sftp__symlink},   {EXTENDED, do_extended}};

static void serve_one(struct sftp *s, enum request type)
{
    if (type == INIT) { /* its next field is a version, not an ID */
        do_init(s);
        return;
    }
    s->wire.id = sftp__take_u32(&s->wire);
    for (size_t i = 0; i < countof(requests); i++) {
        if (requests[i].type == type) {
            requests[i].serve(s);
            type = SERVED;
        }
    }
    if (type != SERVED) {
        sftp__answer_status(&s->wire, UNSUPPORTED, "Operation unsupported");
    }
    if (s->wire.bad) {
        sftp__answer_status(&s->wire, BAD_MESSAGE, "Bad message");
    }
}

static bool flush_answers(struct sftp *s)
{
    if (s->has_changed) { /* fails on a pipe, or if earlier notices are still unread */
        (void)TEMP_FAILURE_RETRY(send(s->work->aside, "c", 1, MSG_NOSIGNAL | MSG_DONTWAIT));
        s->has_changed = false;
    }
    for (size_t done = 0; done < s->wire.out.len;) {
        ssize_t n = write(s->work->stream, s->wire.out.data + done, s->wire.out.len - done);
        if (n < 0 && errno != EINTR) {
            return false;
        }
        done += n > 0 ? (size_t)n : 0;
    }
    s->wire.out.len = 0;
    return true;
}

/* Serves all complete requests. Returns false if the input is not SFTP or the client has stopped reading. */
static bool serve_all(struct sftp *s)
{
    size_t done = 0;
    uint32_t len;
    while (s->in.len - done >= sizeof(len) + 1) {
        const uint8_t *packet = (const uint8_t *)s->in.data + done;
        memcpy(&len, packet, sizeof(len));
        len = be32toh(len);
        if (len == 0 || len > PACKET_BYTES_MAX) {
            return false;
        }
        if (s->in.len - done < sizeof(len) + len) {
            break;
        }
        s->wire.at = packet + sizeof(len) + 1;
        s->wire.end = packet + sizeof(len) + len;
        s->wire.bad = false;
        serve_one(s, packet[sizeof(len)]);
        done += sizeof(len) + len;
        if (s->wire.out.len > OUT_BYTES_MAX && !flush_answers(s)) {
            return false;
        }
    }
    memmove(s->in.data, s->in.data + done, s->in.len - done);
    s->in.len -= done;
    return flush_answers(s);
}

int file__serve(struct file_work *work, struct error *err)
{
    struct sftp *s = xcalloc(1, sizeof(*s));
    char *data = xmalloc(PACKET_BYTES_MAX);
    bool serves = true;
    s->work = work;
    while (serves) {
        ssize_t n = read(work->aside, data, PACKET_BYTES_MAX);
        if (n < 0 && errno == EINTR) {
            continue;
        }
        if (n <= 0) {
            break;
        }
        buf_add(&s->in, data, (size_t)n);
        serves = serve_all(s);
    }
    sftp__close_all(s);
    free(data);
    buf_free(&s->in);
    buf_free(&s->wire.out);
    free(s);
    return serves ? STATUS_OK
                  : error_set(err, STATUS_INVALID_ARGUMENT, "The client does not use SFTP, or has disconnected");
}
