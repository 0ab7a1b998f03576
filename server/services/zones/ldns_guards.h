/* Checks for the record values that ldns 1.8 mishandles. They run in the leader, on text that any tenant can send. */
#ifndef COVEY_SERVER_SERVICES_ZONES_LDNS_GUARDS_H
#define COVEY_SERVER_SERVICES_ZONES_LDNS_GUARDS_H

#include "server/services/nameserver/wire.h"

/* Refuses a type whose values must not reach ldns's parser. */
int guard_entry_type(uint16_t type, struct error *err);

/* Refuses a value that must not reach ldns's parser. `value` has no leading spaces. */
int guard_entry_text(uint16_t type, const char *value, struct error *err);

/* Refuses a record that ldns accepts although a secondary server would reject the zone for it. */
int guard_parsed_entry(const ldns_rr *parsed, struct error *err);

#endif
