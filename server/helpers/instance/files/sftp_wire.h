/* Encodes and decodes the numbers, strings and attributes of SFTP version 3. A field that a request lacks reads as 0 or
 * "", and sets `bad`. */
#ifndef COVEY_INSTANCE_SFTP_WIRE_H
#define COVEY_INSTANCE_SFTP_WIRE_H

#include "proto/core/core.h"
#include <sys/stat.h>

enum answer {
    ANSWER_VERSION = 2,
    ANSWER_STATUS = 101,
    ANSWER_HANDLE,
    ANSWER_DATA,
    ANSWER_NAME,
    ANSWER_ATTRS,
    ANSWER_EXTENDED = 201
};
enum code { DONE, END_OF_FILE, NO_SUCH_FILE, PERMISSION_DENIED, FAILURE, BAD_MESSAGE, UNSUPPORTED = 8 };
enum has { HAS_SIZE = 1, HAS_OWNER = 2, HAS_MODE = 4, HAS_TIMES = 8 };

struct attributes {
    uint32_t has;
    uint64_t size;
    uint32_t uid, gid, mode, accessed, modified;
};

/* One request and the answers that wait to be sent. */
struct sftp_wire {
    const uint8_t *at, *end; /* the unread part of the request */
    bool bad;                /* the request was truncated */
    uint32_t id;
    struct buf out;
};

/* ---- reading the request ---- */
uint32_t sftp__take_u32(struct sftp_wire *s);
uint64_t sftp__take_u64(struct sftp_wire *s);
const uint8_t *sftp__take_bytes(struct sftp_wire *s, uint32_t *len);
char *sftp__take_text(struct sftp_wire *s); /* the caller frees it */
char *sftp__take_path(struct sftp_wire *s); /* the same; relative paths start at the container's root */
struct attributes sftp__take_attributes(struct sftp_wire *s);

/* ---- writing the answer ---- */
void sftp__put_u8(struct sftp_wire *s, uint8_t value);
void sftp__put_u32(struct sftp_wire *s, uint32_t value);
void sftp__put_u64(struct sftp_wire *s, uint64_t value);
void sftp__put_text(struct sftp_wire *s, const char *text);
void sftp__put_attributes(struct sftp_wire *s, const struct stat *st);
void sftp__put_long_name(struct sftp_wire *s, const char *name, const struct stat *st); /* in the format of `ls -l` */
size_t sftp__begin(struct sftp_wire *s, enum answer type); /* returns the offset of the length, which is set later */
void sftp__finish(struct sftp_wire *s, size_t at);
void sftp__answer_status(struct sftp_wire *s, enum code code, const char *text);
/* for a system call's result, using errno if it is negative */
void sftp__answer_result(struct sftp_wire *s, int result);
void sftp__answer_name(struct sftp_wire *s, const char *name);

#endif
