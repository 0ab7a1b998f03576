/* Prints the incidents of covey.v1.IncidentReport and ClusterStatus. */
#ifndef COVEY_CLI_COMMANDS_CLUSTER_INCIDENTS_H
#define COVEY_CLI_COMMANDS_CLUSTER_INCIDENTS_H

#include "client/cli/core/cli.h"

/* Accepts only the formats that can show a report. *is_data is set for json and yaml. */
int report_check_format(const struct cli *cli, bool *is_data, struct error *err);
/* Connects to the remote that the command's argument names, or to the default one. */
int report_connect(struct cli *cli, struct covey_client **client, struct error *err);
/* One line with the severity, the title, the time, and whether a person must act. */
void incident_print_heading(const json_t *incident, bool planned);
/* One line for each thing that a person should do. */
void incident_print_steps(const json_t *incident);
/* Runs the doctor on a server, prints its report, and sets the exit status. */
int doctor_report(struct cli *cli, struct covey_client *client, struct error *err);

#endif
