/* The plan: which hosts join, which pool and network they get, and what stands in the way. The functions here only
 * compute; first_host.c gathers their input and setup.c applies the result. */
#ifndef COVEY_CLI_FORM_PLAN_H
#define COVEY_CLI_FORM_PLAN_H

#include "form.h"

enum { PLAN_CLOCK_SKEW_MAX_S = 5 }; /* the cluster raises a warning beyond this */

struct plan_host {
    const FormFacts *facts;
    int64_t skew_ns; /* how far its clock is certainly ahead of the first host's; negative if it is behind */
};

struct plan {
    struct plan_host hosts[FORM_HOSTS_MAX]; /* the first host, then those that join */
    size_t host_count;
    json_t *members;       /* the addresses of the existing members, by name; empty for a new cluster */
    const json_t *preseed; /* or NULL */

    const char *pool;
    const char *driver; /* NULL lets plan_check() choose */
    bool create_pool, add_root_disk;

    const char *network; /* NULL if the default profile gets no NIC */
    bool overlay;        /* the network is an overlay, or will be one */
    bool create_network, add_nic;
    const json_t *network_config; /* the preseed's keys for a new overlay, or NULL */

    json_t *lans;    /* the first host's bridge for each physical network on one, by name; owned */
    bool create_lan; /* FORM_DEFAULT_LAN among them is new */

    unsigned tunnel_port; /* 0 if there is no tunnel to test */
    unsigned fixed_mtu;   /* the overlay's bridge.mtu, or 0 */
    bool encrypted;
    bool may_encrypt;      /* the overlay is new, and will be encrypted if all hosts can */
    const char *esp_fault; /* the first reason why they cannot, or NULL */
    unsigned overlay_mtu;  /* that of the cluster's existing overlay, or else fixed_mtu */
    json_t *tunnel_ends;   /* the tunnel addresses of the first host and of the online members, by name */

    json_t *ceph_change, *ceph_plan; /* of covey.v1.Ceph; the plan is NULL if Ceph gets no disk */

    struct buf problems; /* one line for each */
};

void plan_add_problem(struct plan *plan, const char *host, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Records that a host cannot encrypt the tunnel, which is a problem if the overlay must be encrypted. */
void plan_add_esp_fault(struct plan *plan, const char *host, const char *fault, struct arena *arena);
/* Call after the probes. */
void plan_choose_encryption(struct plan *plan);
/* Chooses the driver if necessary, and adds every problem that the hosts' facts show. */
void plan_check(struct plan *plan);
/* Returns the name by which the daemon knows the driver. */
const char *plan_api_driver(const struct plan *plan);
/* Returns the size of the largest packets that the tunnel will send. */
unsigned plan_mtu(const struct plan *plan);
/* Appends the table of hosts and a summary of the changes. */
void plan_describe(const struct plan *plan, struct buf *out);
/* Returns a new preseed document that repeats the plan. */
json_t *plan_preseed(const struct plan *plan, const char *passphrase);

#endif
