/* What a host has of the sources that devices use. Members report these facts to the leader, which places instances
 * by them (docs/design/fit.md). A set never changes, so any thread may read it. Pure. */
#ifndef COVEY_SERVER_MODEL_DEVICES_HOST_FACTS_H
#define COVEY_SERVER_MODEL_DEVICES_HOST_FACTS_H

#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>

/* Members exchange these numbers, so they never change. A member reports all its interfaces and CPUs, and of the
 * other kinds the sources that the leader has named. The name of hardware is its selection, such as
 * "vendorid=10de id=0". */
enum source_kind {
    SOURCE_INTERFACE = 0,
    SOURCE_PATH = 1,
    SOURCE_ADDRESS = 2, /* on which a proxy listens */
    SOURCE_USB = 3,
    SOURCE_HOTPLUG = 4,
    SOURCE_GPU = 5,     /* for a container */
    SOURCE_PCI_GPU = 6, /* for a virtual machine */
    SOURCE_PCI = 7,
    SOURCE_TPM = 8,
    SOURCE_POOL = 9,     /* not reported as a fact: its state is in the conditions */
    SOURCE_CPUS = 10,    /* a list such as "0-3,5"; a member reports the one list of its online CPUs */
    SOURCE_MODULES = 11, /* a list of kernel modules */
    SOURCE_NVIDIA = 12,
    SOURCE_HUGE_PAGES = 13,
    SOURCE_OWN_ADDRESS = 14, /* reported with the interfaces; no device needs one */
};

enum source_trait {
    TRAIT_PRESENT = 1 << 0,
    TRAIT_BRIDGE = 1 << 1,
    TRAIT_VLAN_FILTERING = 1 << 2,
    TRAIT_SRIOV = 1 << 3,
    TRAIT_INFINIBAND = 1 << 4,
    TRAIT_CHARACTER = 1 << 5,
    TRAIT_BLOCK = 1 << 6,
    TRAIT_TPM_PROXY = 1 << 7,  /* the kernel can give a TPM to a container */
    TRAIT_VITAL = 1 << 8,      /* the member would be cut off without this interface */
    TRAIT_PORT = 1 << 9,       /* of a bridge or a bond, which leaves no frames to a macvlan or an ipvlan */
    TRAIT_UNMOUNTED = 1 << 10, /* the directory of a mount that the host has not made */
};

struct host_fact {
    enum source_kind kind;
    uint32_t traits; /* 0 if the host lacks the source */
    const char *name;
};

struct host_facts {
    atomic_uint references;
    size_t count;
    struct host_fact items[]; /* sorted and unique */
};

/* Returns a set with one reference. It copies the facts, which may have any order and duplicates. */
struct host_facts *host_facts_create(const struct host_fact *facts, size_t count);
/* These three take NULL. */
struct host_facts *host_facts_ref(struct host_facts *facts);
void host_facts_unref(struct host_facts *facts);
bool host_facts_equal(const struct host_facts *a, const struct host_facts *b);

/* Finds the traits of a source. Returns false if they are not known, as always when `facts` is NULL. */
bool host_facts_find(const struct host_facts *facts, enum source_kind kind, const char *name, uint32_t *traits);

/* Whether a disk with this option `propagation`, or NULL, gets the mounts that the host makes later. */
bool disk_follows_mounts(const char *propagation);
/* Whether covey gives such a name to the host's end of a NIC. These change with every start, and are not reported. */
bool interface_is_of_instance(const char *name);

#endif
