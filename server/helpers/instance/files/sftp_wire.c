#include "sftp_wire.h"

#include "closed_disks.h"
#include <endian.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

/* ---- reading a request ---- */

uint32_t sftp__take_u32(struct sftp_wire *s)
{
    uint32_t value = 0;
    if (s->end - s->at < (ptrdiff_t)sizeof(value)) {
        s->bad = true;
        return 0;
    }
    memcpy(&value, s->at, sizeof(value));
    s->at += sizeof(value);
    return be32toh(value);
}

uint64_t sftp__take_u64(struct sftp_wire *s)
{
    uint64_t high = sftp__take_u32(s);
    return high << 32 | sftp__take_u32(s);
}

const uint8_t *sftp__take_bytes(struct sftp_wire *s, uint32_t *len)
{
    *len = sftp__take_u32(s);
    const uint8_t *bytes = s->at;
    if (s->bad || (size_t)(s->end - s->at) < *len) {
        s->bad = true;
        *len = 0;
        return bytes;
    }
    s->at += *len;
    return bytes;
}

char *sftp__take_text(struct sftp_wire *s)
{
    uint32_t len;
    const uint8_t *bytes = sftp__take_bytes(s, &len);
    s->bad = s->bad || memchr(bytes, '\0', len) != NULL;
    return xasprintf("%.*s", (int)len, (const char *)bytes);
}

char *sftp__take_path(struct sftp_wire *s)
{
    char *path = sftp__take_text(s);
    if (*path != '\0') {
        return path;
    }
    free(path);
    return xstrdup(".");
}

struct attributes sftp__take_attributes(struct sftp_wire *s)
{
    struct attributes out = {.has = sftp__take_u32(s)};
    if (out.has & HAS_SIZE) {
        out.size = sftp__take_u64(s);
    }
    if (out.has & HAS_OWNER) {
        out.uid = sftp__take_u32(s);
        out.gid = sftp__take_u32(s);
    }
    if (out.has & HAS_MODE) {
        out.mode = sftp__take_u32(s) & 07777;
    }
    if (out.has & HAS_TIMES) {
        out.accessed = sftp__take_u32(s);
        out.modified = sftp__take_u32(s);
    }
    return out;
}

/* ---- writing an answer ---- */

void sftp__put_u8(struct sftp_wire *s, uint8_t value)
{
    buf_add(&s->out, &value, sizeof(value));
}

void sftp__put_u32(struct sftp_wire *s, uint32_t value)
{
    value = htobe32(value);
    buf_add(&s->out, &value, sizeof(value));
}

void sftp__put_u64(struct sftp_wire *s, uint64_t value)
{
    value = htobe64(value);
    buf_add(&s->out, &value, sizeof(value));
}

void sftp__put_text(struct sftp_wire *s, const char *text)
{
    sftp__put_u32(s, (uint32_t)strlen(text));
    buf_add(&s->out, text, strlen(text));
}

size_t sftp__begin(struct sftp_wire *s, enum answer type)
{
    size_t at = s->out.len;
    sftp__put_u32(s, 0);
    sftp__put_u8(s, (uint8_t)type);
    sftp__put_u32(s, s->id);
    return at;
}

void sftp__finish(struct sftp_wire *s, size_t at)
{
    uint32_t len = htobe32((uint32_t)(s->out.len - at - sizeof(len)));
    memcpy(s->out.data + at, &len, sizeof(len));
}

void sftp__answer_status(struct sftp_wire *s, enum code code, const char *text)
{
    size_t at = sftp__begin(s, ANSWER_STATUS);
    sftp__put_u32(s, code);
    sftp__put_text(s, text);
    sftp__put_text(s, "");
    sftp__finish(s, at);
}

void sftp__answer_result(struct sftp_wire *s, int result)
{
    int reason = result < 0 ? errno : 0;
    enum code code = reason == 0                             ? DONE
                     : reason == ENOENT || reason == ENOTDIR ? NO_SUCH_FILE
                     : reason == EACCES || reason == EPERM   ? PERMISSION_DENIED
                                                             : FAILURE;
    const char *text = reason == CLOSED_DISK_ERRNO ? closed_disks_refusal() : NULL;
    sftp__answer_status(s, code, text != NULL ? text : reason ? strerror(reason) : "Success");
}

void sftp__put_attributes(struct sftp_wire *s, const struct stat *st)
{
    sftp__put_u32(s, HAS_SIZE | HAS_OWNER | HAS_MODE | HAS_TIMES);
    sftp__put_u64(s, (uint64_t)st->st_size);
    sftp__put_u32(s, st->st_uid);
    sftp__put_u32(s, st->st_gid);
    sftp__put_u32(s, st->st_mode);
    sftp__put_u32(s, (uint32_t)st->st_atim.tv_sec);
    sftp__put_u32(s, (uint32_t)st->st_mtim.tv_sec);
}

void sftp__put_long_name(struct sftp_wire *s, const char *name, const struct stat *st)
{
    static const char letters[] = "xwrxwrxwr", kinds[] = "?pc?d?b?-?l?s???";
    char mode[11] = "?---------", date[32] = "", *line;
    struct tm when;
    mode[0] = kinds[st->st_mode >> 12 & 15];
    for (unsigned bit = 0; bit < 9; bit++) {
        mode[9 - bit] = st->st_mode >> bit & 1 ? letters[bit] : '-';
    }
    if (gmtime_r(&st->st_mtim.tv_sec, &when)) {
        strftime(date, sizeof(date), "%b %e  %Y", &when);
    }
    line = xasprintf("%s %4u %-8u %-8u %8lld %s %s", mode, (unsigned)st->st_nlink, st->st_uid, st->st_gid,
                     (long long)st->st_size, date, name);
    sftp__put_text(s, line);
    free(line);
}

void sftp__answer_name(struct sftp_wire *s, const char *name)
{
    size_t at = sftp__begin(s, ANSWER_NAME);
    sftp__put_u32(s, 1);
    sftp__put_text(s, name);
    sftp__put_text(s, name);
    sftp__put_u32(s, 0); /* no attributes */
    sftp__finish(s, at);
}
