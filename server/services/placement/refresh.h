/* Keeps the members' facts current: tells them which sources the devices use, and has them look again when a decision
 * depends on it. candidates.h declares the functions for other directories. Runs on the leader. */
#ifndef COVEY_SERVER_PLACEMENT_REFRESH_H
#define COVEY_SERVER_PLACEMENT_REFRESH_H

/* Call this at startup. */
void placement__register_refresh(void);

#endif
