/* `covey cluster form`: the settings, limits and entry points that both roles share. The first host runs first_host.c,
 * and every other host runs joining_host.c. docs/design/cluster-form.md describes the protocol. */
#ifndef COVEY_CLI_FORM_H
#define COVEY_CLI_FORM_H

#include "addresses.h"
#include "client/cli/core/cli.h"
#include "covey/internal/v1/formation.pb-c.h"
#include "server/model/syntax.h"

#define FORM_DEFAULT_POOL "local"
#define FORM_DEFAULT_NETWORK "coveynet0"
#define FORM_DEFAULT_LAN "lan"
#define FORM_RUN_AGAIN "Run the same commands again to finish."

enum {
    FORM_PROTOCOL = 1,
    FORM_PORT = 8444, /* TCP for sessions, UDP for discovery */
    FORM_MEMBER_PORT = 8443,
    FORM_HOSTS_MAX = 100, /* in one run; each holds a stream, and the runtime allows 128 for untrusted callers */
    FORM_FAILURES_MAX = 20,
    FORM_WAIT_S = 600, /* for the other hosts; a generated passphrase is valid for this long */
    FORM_WAIT_S_MAX = 3600,
    FORM_ANSWER_MS = 30 * 1000,                        /* for a message that needs no work and no user */
    FORM_PROBE_MS = 60 * 1000,                         /* for a daemon's test of the tunnel port */
    FORM_JOIN_MS = 15 * 60 * 1000,                     /* for a join, which may format a disk */
    FORM_DECISION_MS = (FORM_WAIT_S_MAX + 600) * 1000, /* for the first host, which waits for hosts and for its user */
    FORM_NAME_MAX = 63,
    FORM_ID_SIZE = 33,    /* 16 random bytes in hex */
    FORM_NONCE_SIZE = 65, /* 32 random bytes in hex */
};

typedef Covey__Internal__V1__FormationMessage FormMessage;
typedef Covey__Internal__V1__FormationFacts FormFacts;

/* Selects a host's disk if the preseed names none. */
struct disk_filter {
    const char *path; /* a glob pattern; NULL if there is no filter */
    int64_t min_bytes, max_bytes;
};

/* One run of the command. Strings live in `arena` or in `preseed`. Only the main thread changes it. */
/* In facts and plans, this stands for the driver `dir` with `dir.filesystem=xfs`. */
#define FORM_XFS "xfs"

struct form {
    struct cli *cli;
    struct covey_client *daemon;
    struct arena arena;
    json_t *preseed; /* NULL without --preseed */
    bool joining;
    bool confirmed;             /* ask no question */
    const char *name;           /* this host's member name */
    const char *fingerprint;    /* of the daemon's certificate, which all members of a cluster share */
    const char *member_address; /* canonical; NULL until it is known */
    const char *first_address;  /* "host:port" of the first host's session service; NULL to use discovery */
    const char *first_name;     /* the first host's name if the preseed gives it, or NULL */
    const char *passphrase;     /* NULL until it is generated or typed */
    const char *pool;           /* NULL until the first host has chosen it */
    const char *disk;           /* NULL if none was named or selected */
    const char *mirror;         /* the disk that mirrors it, or NULL */
    bool wipe;                  /* both */
    bool wants_lan, wants_xfs;
    json_t *ceph_disks; /* this host's paths for Ceph, or NULL; owned */
    bool ceph_wipe;
    const char *ceph_network; /* or NULL */
    bool find_spare;          /* the facts list the disks that could be offered for Ceph */
    struct disk_filter disk_filter;
    const json_t *storage_config; /* this host's member-specific pool keys, or NULL */
    size_t expected;              /* the number of members to wait for; 0 waits for Enter */
    int64_t wait_s;
};

/* Fills `form` from the flags and the preseed file. */
int form_read_settings(struct form *form, struct error *err);
int form_parse_member_address(const char *text, union ip_address *ip, struct error *err);

int form_run_first_host(struct form *form, struct error *err);
int form_run_joining_host(struct form *form, struct error *err);

#endif
