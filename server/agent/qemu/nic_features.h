/* The features of virtio network cards that depend on the host's kernel. QEMU cannot load the state of a guest that
 * uses one on a host that lacks it, so a machine boots without them. Its layout has a flag for each: false if the
 * feature is off, true if the guest may use it, and none if that is unknown. Only machines that versions before 0.4
 * have booted have the last two. Any thread. */
#ifndef COVEY_SERVER_AGENT_QEMU_NIC_FEATURES_H
#define COVEY_SERVER_AGENT_QEMU_NIC_FEATURES_H

#include "qemu.h"

/* Adds the flags to the facts of a board, which have its "version", and turns features off in the plan accordingly.
 * `layout` is NULL for a machine that boots. */
void nic_features__configure(json_t *facts, const json_t *layout, struct qemu_plan *plan);
/* Adds to the layout of a running machine the features that this host offers it, where the layout has no flag. */
void nic_features__describe(json_t *layout);
/* FAILED_PRECONDITION if this host cannot offer a feature that the guest may use. */
int nic_features__check(const json_t *layout, struct error *err);
/* Whether this host has a vhost-net with all that the machine may use. QEMU forwards the packets otherwise. */
bool nic_features__suit_vhost(const json_t *facts);

#endif
