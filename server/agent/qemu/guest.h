/* The daemon's part of the guest agent. It talks only to the machine's supervisor, which validates what the guest sends
 * (server/helpers/machine/guest_commands.h). Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_GUEST_H
#define COVEY_SERVER_AGENT_QEMU_GUEST_H

#include "qemu.h"
#include "server/helpers/common/socket_states.h"

/* ---- guest.c ---- */
/* Copies the agent and its installer into the empty directory of the share `config`. */
int guest_agent__fill_share(const char *share, struct error *err);
/* Describes what the agent must set up. The view must have its parts. */
void guest_agent__configure(const struct runtime_start *start, struct qemu_plan *plan);
/* Operations of struct runtime. */
int guest_agent__set_mount(struct host *host, const char *key, const json_t *part, bool attach, struct error *err);
int guest_agent__set_socket(struct host *host, const char *key, int64_t init_pid, const InstanceSpec *spec,
                            struct error *err);

/* ---- guest_usage.c: operations of struct runtime; without an agent, they report what the host sees ---- */
int guest_agent__state(struct host *host, const char *key, json_t **out, struct error *err);
void guest_agent__metrics(struct host *host, const InstanceStatus *instance, const struct mounts *mounts,
                          struct arena *arena, struct metrics *out);
/* An operation of struct runtime_virtualization. Fails without an agent. */
int guest_agent__read_sockets(struct host *host, const char *key, const struct socket_query *query,
                              struct socket_states *out, struct error *err);

#endif
