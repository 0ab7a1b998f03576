/* Validates a custom record and converts its entries to wire format. Users' text is parsed only here, one entry at a
 * time, so it can never add other records to a zone. Pure. */
#ifndef COVEY_SERVER_SERVICES_ZONES_ENTRIES_H
#define COVEY_SERVER_SERVICES_ZONES_ENTRIES_H

#include "covey/v1/network_zone.pb-c.h"
#include "proto/core/core.h"

/* Appends one resource record for each entry to the empty `wire`, which the caller frees also after an error. */
int zone_record_encode(const char *zone, const Covey__V1__NetworkZoneRecord *record, struct buf *wire,
                       struct error *err);

#endif
