-- incompatible: changes rows, and members of 0.5 would accept such clients again
-- A client with projects but without the restriction was an administrator by mistake. It stays one only if no other
-- certificate administers the server, because the cluster might otherwise be left without a remote administrator.
UPDATE certificates SET restricted = 1
 WHERE restricted = 0 AND id IN (SELECT certificate_id FROM certificates_projects)
   AND (type = 3 OR (type = 1 AND EXISTS (
        SELECT 1 FROM certificates AS other
         WHERE other.type = 1
           AND other.id NOT IN (SELECT certificate_id FROM identities WHERE blocked AND certificate_id IS NOT NULL)
           AND ((other.restricted = 0 AND other.id NOT IN (SELECT certificate_id FROM certificates_projects))
                OR other.id IN (SELECT certificate_id FROM identities
                                  JOIN identities_auth_groups ON identity_id = identities.id
                                  JOIN auth_groups_permissions USING (auth_group_id)
                                 WHERE project_id IS NULL AND role = 6)))));

UPDATE operations SET metadata = json_set(metadata, '$.request.restricted', json('true'))
 WHERE uuid IN (SELECT uuid FROM tokens WHERE kind = 2)
   AND CASE WHEN json_valid(metadata) THEN json_array_length(metadata, '$.request.projects') > 0 END;
UPDATE tokens SET request = json_set(request, '$.restricted', json('true'))
 WHERE kind = 2 AND CASE WHEN json_valid(request) THEN json_array_length(request, '$.projects') > 0 END;
