/* Errors: one status set (gRPC's) for every program, and a value that carries code, text and facts.
 *
 * A function that can fail returns an `enum status` (as int, 0 = success) and takes `struct error *err` as its last parameter; it sets
 * `err` whenever it does not return STATUS_OK. `err` is never NULL: who does not want the text passes ERROR_IGNORED. `tests/lint errors` finds each
 * NULL that is passed or assigned as a `struct error *`. (Callbacks get a `const struct error *`, NULL on success.) Thread: any. */
#ifndef COVEY_CORE_ERROR_H
#define COVEY_CORE_ERROR_H

#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>

enum status { /* values are gRPC's: https://grpc.io/docs/guides/status-codes/ */
    STATUS_OK = 0,
    STATUS_CANCELLED = 1,
    STATUS_UNKNOWN = 2,             /* HTTP 503; the outcome is not known: it may or may not have been done; retry with the same request id */
    STATUS_INVALID_ARGUMENT = 3,    /* HTTP 400 */
    STATUS_DEADLINE_EXCEEDED = 4,   /* HTTP 503 */
    STATUS_NOT_FOUND = 5,           /* HTTP 404 */
    STATUS_ALREADY_EXISTS = 6,      /* HTTP 409 */
    STATUS_PERMISSION_DENIED = 7,   /* HTTP 403 */
    STATUS_RESOURCE_EXHAUSTED = 8,  /* HTTP 503; a named limit was reached */
    STATUS_FAILED_PRECONDITION = 9, /* HTTP 400; the object is not in the state that the request needs */
    STATUS_ABORTED = 10,            /* HTTP 412; ETag mismatch */
    STATUS_OUT_OF_RANGE = 11,       /* HTTP 400 */
    STATUS_UNIMPLEMENTED = 12,      /* HTTP 501 */
    STATUS_INTERNAL = 13,           /* HTTP 500 */
    STATUS_UNAVAILABLE = 14,        /* HTTP 503; nothing was done; may be retried */
    STATUS_DATA_LOSS = 15,          /* HTTP 500 */
    STATUS_UNAUTHENTICATED = 16,    /* HTTP 403, or 401 with CAUSE_TOKEN */
};

/* What callers decide by when the code does not tell enough; texts are for people only (`tests/lint errors`). Sent between programs: numbers stay.
 * proto/rpc/error_details.c gives causes their public reasons and retry delays. */
enum error_cause {
    CAUSE_NONE = 0,
    CAUSE_STRANGER = 1,      /* the caller's certificate is not trusted */
    CAUSE_NO_PROJECT = 2,    /* not the object is missing, but its project */
    CAUSE_NO_ROOT_DISK = 3,  /* the devices are good as far as they go */
    CAUSE_OTHER_NAME = 4,    /* the certificate is trusted as a member's of another name */
    CAUSE_NO_LEADER = 5,     /* the text says so */
    CAUSE_NOT_CONNECTED = 6, /* there was no connection: nothing was sent */
    CAUSE_NOBODY_THERE = 7,  /* the same, and nobody can be there: refused, unreachable, or somebody else's certificate */
    CAUSE_UNSAID = 8,        /* who ended the call gave no reason */
    CAUSE_TOO_FEW_ARGUMENTS = 9,
    CAUSE_TOO_MANY_ARGUMENTS = 10,
    CAUSE_NO_FLAG_VALUE = 11, /* a command's last flag needs one */
    CAUSE_TOKEN = 12,         /* the bearer token is bad, and a new login may help */
    CAUSE_BUSY = 13,          /* another operation holds the object, so a later attempt may succeed */
    CAUSE_IN_PROGRESS = 14,   /* the same for clients, but the server's own tasks do not wait for it */
    CAUSE_ETAG = 15,          /* if_match is not the object's ETag */
    CAUSE_CONFLICT = 16,      /* a concurrent change interfered, so the same request may succeed now */
    CAUSE_OVERLOADED = 17,    /* a limit on concurrent work, which clears without anybody's help */
    CAUSE_MEMBER_OFFLINE = 18,
    CAUSE_MEMBER_EVACUATED = 19,
    CAUSE_UPGRADE_PENDING = 20, /* a member's version is too old */
    CAUSE_NOT_CLUSTERED = 21,
    CAUSE_RUNNING = 22,     /* the instance must be stopped */
    CAUSE_NOT_RUNNING = 23, /* the instance must be running */
    CAUSE_IN_USE = 24,      /* other objects refer to this one */
    CAUSE_PROTECTED = 25,   /* security.protection.delete */
    CAUSE_PROJECT_LIMIT = 26,
    CAUSE_RESTRICTED = 27, /* the project's restricted.* keys forbid it */
    CAUSE_NO_SPACE = 28,
    CAUSE_NO_PLACEMENT = 29, /* no member can take the instance */
    CAUSE_UNKNOWN_KEY = 30,  /* of a configuration, or an option of a device */
    CAUSE_EXPIRED = 31,      /* a position in a list or in the events is too old */
    /* Which of the objects that a request names is missing. */
    CAUSE_NO_INSTANCE = 32,
    CAUSE_NO_IMAGE = 33,
    CAUSE_NO_PROFILE = 34,
    CAUSE_NO_POOL = 35,
    CAUSE_NO_NETWORK = 36,
    CAUSE_NO_VOLUME = 37,
    CAUSE_NO_SNAPSHOT = 38,
    CAUSE_NO_MEMBER = 39,
    CAUSE_NO_OPERATION = 40,
    CAUSE_NO_BACKUP = 41,
    CAUSE_NO_BACKUP_TARGET = 42,
    CAUSE_NO_ACL = 43,
    CAUSE_NO_FORWARD = 44,
    CAUSE_NO_LOAD_BALANCER = 45,
    CAUSE_NO_PEER = 46,
    CAUSE_NO_ZONE = 47,
    CAUSE_NO_RECORD = 48,
    CAUSE_NO_CLUSTER_GROUP = 49,
    CAUSE_NO_CERTIFICATE = 50,
    CAUSE_NO_IDENTITY = 51,
    CAUSE_NO_AUTH_GROUP = 52,
    CAUSE_NO_PROVIDER_GROUP = 53,
    CAUSE_NO_LOGIN = 54,
    CAUSE_NO_WARNING = 55,
    CAUSE_NO_ALERT_RECEIVER = 56,
    CAUSE_EXISTS = 57, /* the name is taken, and the method shares another code than ALREADY_EXISTS with LXD */
};

enum {
    ERROR_TEXT_MAX = 1024, /* bytes with the NUL; longer texts are cut */
    ERROR_FIELD_MAX = 128, /* bytes with the NUL; of a longer path, only the first name is kept */
    ERROR_REFUSAL_MAX = 640,
};

struct error {
    enum status code;
    char text[ERROR_TEXT_MAX];
    bool not_leader;   /* the member asked does not lead (any more); `leader` says who does, if known */
    uint64_t leader;   /* member id, 0 = unknown */
    uint32_t retry_ms; /* advice, 0 = none */
    enum error_cause cause;
    char field[ERROR_FIELD_MAX]; /* the path of the request's bad field, such as "config.limits.cpu"; "" = unknown */
    uint16_t refusal_size;
    uint8_t refusal[ERROR_REFUSAL_MAX]; /* the culprit and the remedies, packed; see proto/rpc/refusal.h */
};

#define ERROR_INIT {.code = STATUS_OK}

/* For an error that nobody reads: an object of the enclosing block. */
#define ERROR_IGNORED (&(struct error)ERROR_INIT)

/* Sets code and text (facts are cleared) and returns the code. */
int error_set(struct error *err, enum status code, const char *fmt, ...) __attribute__((format(printf, 3, 4)));
int error_vset(struct error *err, enum status code, const char *fmt, va_list args) __attribute__((format(printf, 3, 0)));
/* The same with a cause. */
int error_because(struct error *err, enum error_cause cause, enum status code, const char *fmt, ...) __attribute__((format(printf, 4, 5)));
/* Refuses bad input: sets STATUS_INVALID_ARGUMENT, the text and the request's field. */
int error_invalid(struct error *err, const char *field, const char *fmt, ...) __attribute__((format(printf, 3, 4)));
/* Sets or replaces the field of an error that is already set; returns the code. */
int error_field(struct error *err, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

/* Sets "text: reason" for a system error: ENOENT gives STATUS_NOT_FOUND, EEXIST ALREADY_EXISTS, EACCES and kin PERMISSION_DENIED, lack of space or
 * descriptors RESOURCE_EXHAUSTED, others INTERNAL. */
int error_errno(struct error *err, int errnum, const char *fmt, ...) __attribute__((format(printf, 3, 4)));

/* Puts "prefix: " before the text, keeps code and facts; returns the code. */
int error_prefix(struct error *err, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

/* Sets STATUS_UNAVAILABLE with the not_leader fact; leader = 0 when unknown. */
int error_not_leader(struct error *err, uint64_t leader);

/* The status's gRPC name, e.g. "NOT_FOUND"; never NULL. */
const char *status_name(enum status code);

/* The HTTP code of a status by the table above. */
int status_http(enum status code);

#endif
