/* Overlay networks on the leader: their rows, and the delivery of these rows to members. See docs/design/overlay.md.
 * Functions with `sql` run inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_NETWORKS_DELIVERY_OVERLAY_H
#define COVEY_SERVER_SERVICES_NETWORKS_DELIVERY_OVERLAY_H

#include "covey/internal/v1/overlay.pb-c.h"
#include "server/agent/network/ip_addresses.h"
#include "server/services/networks/networks.h"

enum { OVERLAY_CHANGES_MAX = 4096 }; /* kept for each overlay; a member that has missed more gets a complete update */

struct overlay {
    int64_t id, state;
    const char *name;
    struct settings config; /* without the members' own keys */
    bool has_ipv4, has_ipv6;
    struct subnet ipv4, ipv6; /* the gateway's addresses */
};

/* ---- overlay_config.c ---- */

/* Loads the overlay of this name, or all overlays if `name` is NULL. */
int overlays_load(struct sql *sql, const char *name, struct arena *arena, struct overlay **out, size_t *count,
                  struct error *err);
/* The same for one ID; *count is 0 if it is no overlay. */
int overlays_load_id(struct sql *sql, int64_t id, struct arena *arena, struct overlay **out, size_t *count,
                     struct error *err);
/* The value of a key, or its default. */
const char *overlay_get(const struct overlay *overlay, const char *key);
bool overlay_is_encrypted(const struct overlay *overlay);
/* Adds the VNI and port that `config` leaves open. */
int overlay_complete_config(struct sql *sql, struct settings *config, struct arena *arena, struct error *err);
/* The UDP ports, between commas, of the tunnels that end at `address`. `member` has that host in its cluster address,
 * or is 0. */
int overlay_list_tunnel_ports(struct sql *sql, const char *address, uint64_t member, struct arena *arena,
                              const char **out, struct error *err);
/* Call after every change of an overlay's configuration or members. Validates it against the members and the other
 * overlays, and gives members and NICs the addresses that they lack. Does nothing for other networks. */
int overlay_settle(struct sql *sql, const char *name, struct error *err);
/* Finds a member's tunnel address in its overlay.address (may be NULL) or else in its cluster address. Pure. */
int overlay_tunnel_address(const char *configured, const char *cluster_address, struct subnet *out, struct error *err);
int overlay_load_topology(struct sql *sql, const struct overlay *overlay, struct arena *arena,
                          Covey__Internal__V1__OverlayTopology *out, struct error *err);

/* ---- overlay_delivery.c ---- */

/* Schedules the delivery of what the current transaction changes in this overlay. Never blocks. */
void overlay_changed(int64_t id);
/* The controller's tick: notices changes of the members, and repeats failed deliveries. Never blocks. */
void overlays_tick(struct daemon *daemon, bool serves);
/* Brings one member up to date with an overlay and waits for it. `complete` makes the member compare its whole kernel
 * state. Does nothing for other networks. */
int overlay_deliver(uint64_t member, const char *name, bool complete, struct error *err);
/* The same for all connected members. A failed delivery is repeated in the background. */
void overlay_deliver_to_all(const char *name);

#endif
