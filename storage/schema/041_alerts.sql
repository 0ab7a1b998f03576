-- additive: three tables; no alerts are sent until this step has run

-- A receiver, or one of its e-mail addresses. The settings are the server's keys.
CREATE TABLE alert_destinations (
  id INTEGER PRIMARY KEY AUTOINCREMENT NOT NULL,
  name TEXT NOT NULL UNIQUE,
  created_date INTEGER NOT NULL,                    -- conditions that ended earlier are not sent
  queued_date INTEGER NOT NULL DEFAULT 0            -- of the last message
);

-- What a destination was last told about a condition.
CREATE TABLE alert_records (
  destination_id INTEGER NOT NULL REFERENCES alert_destinations (id) ON DELETE CASCADE,
  key TEXT NOT NULL,
  occurrence TEXT NOT NULL,                         -- the warning's UUID and count
  repeats INTEGER NOT NULL,                         -- how often the condition has returned soon after its end
  ended_date INTEGER NOT NULL,                      -- with an alert: when the warning was found deleted, or 0
  alert BLOB,                                       -- the packed covey.v1.Alert of its beginning; NULL after its end
  PRIMARY KEY (destination_id, key)
) WITHOUT ROWID;

CREATE TABLE alert_queue (
  id INTEGER PRIMARY KEY AUTOINCREMENT NOT NULL,
  destination_id INTEGER NOT NULL REFERENCES alert_destinations (id) ON DELETE CASCADE,
  message BLOB NOT NULL                             -- a packed covey.v1.AlertMessage
);
