/* The key in which server/ha/protection records the values that it has replaced. Updates and restores keep it. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_POLICY_PROTECTION_RECORD_H
#define COVEY_SERVER_SERVICES_INSTANCES_POLICY_PROTECTION_RECORD_H

#define PROTECTION_RECORD_KEY "volatile.protection"

#endif
