/* Files in an instance's run-time directory that the daemon creates and its helpers read. */
#ifndef COVEY_SERVER_HELPERS_COMMON_MARKERS_H
#define COVEY_SERVER_HELPERS_COMMON_MARKERS_H

#define QUIESCE_MARKER "resting" /* the daemon has frozen the instance while it copies a volume */

#endif
