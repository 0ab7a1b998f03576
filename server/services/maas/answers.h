/* Reads the answers of a MAAS server. Results live in the arena. An answer of the wrong shape gives UNAVAILABLE,
 * because the server is then not a working MAAS. Pure. */
#ifndef COVEY_SERVER_MAAS_ANSWERS_H
#define COVEY_SERVER_MAAS_ANSWERS_H

#include "proto/core/core.h"

struct maas_answer {
    int status; /* HTTP */
    const char *body;
    size_t length;
};

struct maas_machine {
    const char *system_id, *domain;
};

struct maas_subnet {
    int64_t id, vlan;
    const char *name, *cidr;
};

struct maas_link {
    int64_t id;
    int64_t subnet;      /* 0 if it has none */
    const char *address; /* "" if it has none */
};

struct maas_interface {
    int64_t id;
    int64_t vlan; /* 0 if it is disconnected */
    const char *name, *hwaddr;
    struct maas_link *links;
    size_t link_count;
};

struct maas_device {
    const char *system_id; /* has only letters, digits, hyphens and underscores, so it is safe in a path */
    const char *fqdn;
    const char *parent; /* the system ID of its machine, or "" */
    struct maas_interface *interfaces;
    size_t interface_count;
};

int maas_read_version(const struct maas_answer *answer, struct error *err);
/* A list of machines. NOT_FOUND unless it has exactly one. */
int maas_read_machine(const struct maas_answer *answer, struct maas_machine *out, struct arena *arena,
                      struct error *err);
/* The subnets in a list of spaces. */
int maas_read_subnets(const struct maas_answer *answer, struct maas_subnet **out, size_t *count, struct arena *arena,
                      struct error *err);
int maas_read_device(const struct maas_answer *answer, struct maas_device *out, struct arena *arena, struct error *err);
int maas_read_device_list(const struct maas_answer *answer, struct maas_device **out, size_t *count,
                          struct arena *arena, struct error *err);
/* Finds the device with this MAC address in a list of devices. out->system_id is NULL if there is none. */
int maas_read_devices(const struct maas_answer *answer, const char *hwaddr, struct maas_device *out,
                      struct arena *arena, struct error *err);
int maas_read_interface(const struct maas_answer *answer, struct maas_interface *out, struct arena *arena,
                        struct error *err);

/* Sets the error for an answer that is not a success: NOT_FOUND for 404, FAILED_PRECONDITION for the other refusals of
 * a request, and UNAVAILABLE for the rest. A body that contains a part of `api_key` is not quoted. */
int maas_read_failure(const struct maas_answer *answer, const char *api_key, struct error *err);

/* Appends the part of an API key that ends at the next ":", escaped for OAuth. */
void maas_add_key_part(struct buf *out, const char *part);

#endif
