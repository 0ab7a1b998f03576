/* Stored numbers, as parts of SQL statements: "… WHERE phase = " SQL_PHASE_CREATED. Unlike parameters, they also fit
 * into conditions that several statements share. The numbers are on disk, so they never change. */
#ifndef COVEY_SERVER_MODEL_SQL_VALUES_H
#define COVEY_SERVER_MODEL_SQL_VALUES_H

#define SQL_CERTIFICATE_SERVER "2" /* certificates.type; enum certificate_type */
#define SQL_MEMBER_PENDING "1"     /* nodes.state; enum member_state */
#define SQL_MEMBER_EVACUATED "2"
#define SQL_ROLE_OVN_CHASSIS "2" /* nodes_roles.role */
#define SQL_ROLE_DATABASE_CLIENT "3"
#define SQL_PHASED_CREATED "1" /* the state of a pool or a network; enum phased_state */
#define SQL_VOLUME_CUSTOM "2"  /* storage_volumes.type */
#define SQL_NETWORK_OVN "3"    /* networks.type; enum network_type */

/* instances.phase; enum instance_phase */
#define SQL_PHASE_CREATED "0"
#define SQL_PHASE_CREATING "1"
#define SQL_PHASE_DELETING "2"

#endif
