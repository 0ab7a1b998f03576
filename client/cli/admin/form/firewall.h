/* Has the daemons examine their hosts' other firewalls, and passes on the commands that open them. A daemon that cannot
 * tell reports nothing. Main thread. */
#ifndef COVEY_CLI_FORM_FIREWALL_H
#define COVEY_CLI_FORM_FIREWALL_H

#include "probe.h"

/* Each text names the blocked traffic and the commands, or is "". They live in the form's arena. */
struct firewall_report {
    const char *ports;  /* the cluster cannot work */
    const char *bridge; /* instances will have no network */
};

/* Prints a warning if this host's firewall keeps the commands on the hosts from finding or reaching each other. */
void form_firewall_warn_of_session(struct form *form);
/* A joining host's part. */
struct firewall_report form_firewall_inspect_joining_host(struct form *form, const FormProbe *request);
/* The part of the first host and of the other existing members. Adds to the plan's problems, and prints warnings. */
void form_firewall_inspect_members(struct form *form, const FormProbe *request, struct plan *plan);
void form_firewall_warn(const char *host, const char *text);

#endif
