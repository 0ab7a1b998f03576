/* Loads and inspects the nftables tables covey_NAME, at a cost that does not depend on the host's other tables.
 *
 * nft reads all tables of its network namespace before it changes one, which takes a fifth of a second with 200
 * overlays. It therefore runs in an empty namespace, and the result is copied to the host in one netlink transaction.
 * No packet passes between the old rules and the new. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_NFTABLES_H
#define COVEY_SERVER_AGENT_SYSTEM_NFTABLES_H

#include "proto/core/core.h"
#include "proto/core/error.h"

struct nft_table {
    const char *family; /* "inet", "ip", "ip6", "arp", "bridge" or, for inspection only, "netdev" */
    const char *name;   /* without the prefix */
};

/* A chain, and the element of a verdict map that jumps to it. `map` is empty for a chain alone, and `chain` for an
 * element alone, which may also be that of a set. */
struct nft_branch {
    char chain[80], map[40];
    uint8_t key[24];
    size_t key_bytes;
};

/* Replaces a table. `body` has its chains and maps in nft's syntax; an empty or NULL body deletes the table. */
int nft__replace_table(struct nft_table table, const char *body, struct error *err);
/* Changes part of an existing table: replaces or adds the chains in `body`, adds the elements of its maps, and deletes
 * `removed`. The body must declare everything that it refers to. */
int nft__patch_table(struct nft_table table, const char *body, const struct nft_branch *removed, size_t removed_count,
                     struct error *err);

/* A number that changes whenever anything but these functions has changed any table of the host. */
uint64_t nft__outside_changes(void);
/* Both return 0 for a missing table. The second sums the `counter` statements of one chain. */
int nft__count_rules(struct nft_table table, size_t *count, struct error *err);
int nft__count_packets(struct nft_table table, const char *chain, uint64_t *count, struct error *err);

struct nft_element {
    uint8_t key[16];
    int64_t expires_ms; /* from now */
};
struct nft_elements {
    struct nft_element *items;
    size_t count;
};
/* Reads a set whose keys have at most 16 bytes. */
int nft__list_elements(struct nft_table table, const char *set, struct arena *arena, struct nft_elements *out,
                       struct error *err);

#endif
