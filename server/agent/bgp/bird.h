/* The BIRD process of this host. It detaches, so that routes stay announced while the daemon restarts, and its
 * configuration file is the record from which it is restored. Not thread-safe; all functions may block. */
#ifndef COVEY_SERVER_AGENT_BGP_BIRD_H
#define COVEY_SERVER_AGENT_BGP_BIRD_H

#include "bird_config.h"

struct bird;

/* FAILED_PRECONDITION, naming the package, if the host lacks BIRD. */
int bird_check_installed(struct error *err);

/* Adopts the BIRD that a former daemon left running, if there is one. */
struct bird *bird_open(const char *state_dir);
/* Makes BIRD announce the plan, and starts it if necessary. After an error it keeps its former configuration. */
int bird_apply(struct bird *bird, const struct bgp_identity *identity, const Covey__Internal__V1__BgpPlan *plan,
               struct error *err);
/* Whether a configuration is stored. */
bool bird_configured(const struct bird *bird);
bool bird_running(const struct bird *bird);
/* Starts BIRD with the stored configuration, unless it runs or there is none. */
int bird_restore(struct bird *bird, struct error *err);
/* Stops BIRD, which withdraws all routes. The configuration stays. */
void bird_stop(struct bird *bird);
/* Stops BIRD and deletes its files. */
int bird_remove(struct bird *bird, struct error *err);

#endif
