/* The digest of a volume's contents, for comparing copies (server/helpers/archive/digest.c). */
#ifndef COVEY_SERVER_AGENT_TRANSFER_DIGEST_H
#define COVEY_SERVER_AGENT_TRANSFER_DIGEST_H

#include "covey/internal/v1/agent.rpc.h"

Internal_Agent_DigestVolume digest__volume; /* reads the whole volume */

#endif
