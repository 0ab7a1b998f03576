/* The only code that reboots or powers off this host. It does so by asking systemd, and only in the main process of
 * covey.service, so that the demo and the daemons of tests never can. No setting overrides that. Any thread; blocks. */
#ifndef COVEY_SERVER_HA_SITE_HOST_POWER_H
#define COVEY_SERVER_HA_SITE_HOST_POWER_H

#include "covey/internal/v1/site.rpc.h"

enum host_power_action { HOST_REBOOT, HOST_POWER_OFF };

/* FAILED_PRECONDITION unless this process is known to be the main process of its init system's covey.service. */
int host_power_check(struct error *err);
/* Repeats that check, and has systemd begin the action. Refuses unless `boot` names the host's present boot. */
int host_power_request(enum host_power_action action, const char *boot, struct error *err);
/* Whether this process passes that check, and systemd is shutting its host down. */
bool host_power_is_going_down(void);
/* Records that the daemon stops, for whatever reason. Does not block. */
void host_power_note_stop(void);

Covey__Internal__V1__HostPower *host_power_describe(struct arena *arena);
Internal_SiteHosts_InspectHost host_power__inspect;
Internal_SiteHosts_RebootHost host_power__reboot;

#endif
