/* Shared by the files of covey-dns. Any thread, unless noted. */
#ifndef COVEY_SERVER_HELPERS_DNS_RESOLVER_H
#define COVEY_SERVER_HELPERS_DNS_RESOLVER_H

#include "labels.h"
#include "proto/core/core.h"

#include <net/ethernet.h>
#include <netinet/in.h>

enum { LISTENERS_MAX = 32, MESSAGE_BYTES_MAX = 65535, PROJECT_BYTES = 256 };

union endpoint {
    struct sockaddr any;
    struct sockaddr_in ipv4;
    struct sockaddr_in6 ipv6;
};

/* Constant once the first query is served. */
struct settings {
    unsigned bridge;       /* the interface's index */
    const char *domain;    /* "" if the network has none */
    bool has_client_names; /* dnsmasq knows instances of the default project by names that they have sent */
    size_t address_count;  /* of the bridge */
    union endpoint addresses[LISTENERS_MAX], masks[LISTENERS_MAX];
};
extern struct settings settings;

struct asker {
    char project[PROJECT_BYTES]; /* "" for the default project, and for anything that is no instance */
    bool sees_all;               /* it is no instance, or has been running since before names belonged to projects */
};

struct message {
    size_t size;
    uint8_t bytes[MESSAGE_BYTES_MAX];
};

/* ---- nics.c ---- */
/* Reads the working directory, and returns a descriptor that is readable after a change, or -1. Main thread. */
int nics_open(void);
/* Applies the changes. Returns false if some were lost, or the directory is gone. Main thread. */
bool nics_refresh(int changes);
bool nics_find_project(const struct ether_addr *hwaddr, char project[PROJECT_BYTES]);
/* Finds the label that a lower-case name stands for. Returns false if the asker may know nothing of that name. */
bool nics_find_label(const struct asker *asker, const char *name, char label[LABEL_BYTES]);
/* The reverse. */
bool nics_find_name(const struct asker *asker, const char *label, char name[LABEL_BYTES]);

/* ---- askers.c ---- */
/* Returns false if that cannot be told. Blocks for up to a second. */
bool asker_identify(const union endpoint *source, struct asker *out);

/* ---- answer.c ---- */
/* Replaces a query by its response. Returns false if it gets none. `type` is the socket type. Blocks. */
bool answer_query(const union endpoint *source, int type, struct message *message);
/* Both add or remove the length that precedes a message in a stream. */
bool message_send(int fd, int type, const struct message *message);
bool message_receive(int fd, int type, struct message *message);
/* Limits the time for which the socket blocks. */
bool socket_limit_waits(int fd);

#endif
