/* covey.v1.Maintenance: whether the next host may shut down. */
#ifndef COVEY_SERVER_EVACUATION_READINESS_H
#define COVEY_SERVER_EVACUATION_READINESS_H

void readiness_bind(void);

#endif
