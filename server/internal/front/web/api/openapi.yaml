openapi: 3.0.3
info:
  title: Trunkline HTTP API
  version: "1"
  description: |
    Publishes and reads records, and manages topics, consumer groups and the cluster. Every broker serves the
    whole cluster. docs/reference/http-api.md has examples and the limits, and protocol/ADMIN.md explains the response fields.
    Later versions may add fields to responses. Unknown parameters and fields in requests are rejected.
servers: [{url: /}]
security: [{password: []}, {token: []}, {}]
paths:
  /v1/openapi.yaml:
    get:
      operationId: describe
      tags: [meta]
      summary: This file
      responses:
        "200": {description: Success, content: {application/yaml: {}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/topics/{topic}/records:
    parameters: [{$ref: "#/components/parameters/topic"}]
    post:
      operationId: publish
      tags: [records]
      summary: Publish the body as one record or as one record per line, and wait until it is stored. Creates a missing topic
      parameters:
        - {name: key, in: query, schema: {type: string}, description: "The key of the record."}
        - {name: partition, in: query, schema: {type: integer, minimum: 0}, description: "The partition. If omitted, the record key or the server determines it."}
        - {name: id, in: query, schema: {type: string}, description: "A message ID for deduplication. A record with the same ID as a recent record is not stored again."}
        - {name: header, in: query, schema: {type: array, items: {type: string}}, description: "A header of the record, as 'Name: value'. May be repeated."}
        - {name: lines, in: query, schema: {type: boolean}, description: "Each line of the body is the value of a record. The response is Receipts."}
        - {name: records, in: query, schema: {type: boolean}, description: "Each line is a Record, of which only the value is required. The response is Receipts."}
      requestBody:
        description: The value, whatever the content type is. With the headers it has at most limits.payload bytes. Lines may have 8 MiB together.
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {oneOf: [{$ref: "#/components/schemas/Receipt"}, {$ref: "#/components/schemas/Receipts"}]}}}}
        default: {$ref: "#/components/responses/Error"}
    get:
      operationId: read
      tags: [records]
      summary: Read, search or follow records
      parameters:
        - {name: from, in: query, schema: {type: string}, description: "Where to begin in each partition: earliest, latest, an offset such as 17, -10 for the last ten, a duration such as 1h, or a time in RFC 3339. You can also pass the next field of the previous page. The default is earliest, and for a stream latest."}
        - {$ref: "#/components/parameters/partition"}
        - {name: limit, in: query, schema: {type: integer, minimum: 1}, description: "Maximum number of records. For a page the default is 100 and the maximum 10000. A stream has no default."}
        - {name: key, in: query, schema: {type: string}, description: "Only records with this key."}
        - {name: text, in: query, schema: {type: string}, description: "Only records with this text in their key, their value or the value of a header. The search is case-sensitive."}
        - {name: where, in: query, schema: {type: array, items: {type: string}}, description: "Only records whose JSON or decoded value meets all these conditions, such as customer.name=anna. The operators are = != < <= > >= and ~ for contains. @key, @key.FIELD and @header.NAME address the key and the headers."}
        - {name: decode, in: query, schema: {type: boolean}, description: "Add the JSON of keys and values in Confluent's wire format. The server needs schemas.url."}
        - {name: follow, in: query, schema: {type: boolean}, description: "Respond with server-sent events, as with 'Accept: text/event-stream'."}
        - {name: Last-Event-ID, in: header, schema: {type: string}, description: "Resumes a stream, in place of from."}
      responses:
        "200":
          description: |
            A page, or a stream. In a stream, the data of an event without a name is a Record. The data of the events
            warning and error is a Fault, and error is the last event.
          content:
            application/json: {schema: {$ref: "#/components/schemas/Page"}}
            text/event-stream: {}
        default: {$ref: "#/components/responses/Error"}
  /v1/topics:
    get:
      operationId: listTopics
      tags: [topics]
      summary: List the topics that the user may describe
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Topics"}}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: createTopic
      tags: [topics]
      summary: Create a topic
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/Creation"}}}}
      responses:
        "201": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Named"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/topics/{topic}:
    parameters: [{$ref: "#/components/parameters/topic"}]
    get:
      operationId: getTopic
      tags: [topics]
      summary: Show the settings and partitions of a topic
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Topic"}}}}
        default: {$ref: "#/components/responses/Error"}
    patch:
      operationId: alterTopic
      tags: [topics]
      summary: Change settings of a topic
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/Change"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Named"}}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: deleteTopic
      tags: [topics]
      summary: Delete a topic and its records
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Named"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/topics/{topic}/offsets:
    parameters: [{$ref: "#/components/parameters/topic"}]
    get:
      operationId: getOffsets
      tags: [topics]
      summary: Find the offsets of a position
      parameters:
        - {$ref: "#/components/parameters/partition"}
        - {name: at, in: query, schema: {type: string}, description: "A position: earliest, latest, an offset such as 17, -10 for the last ten, a duration such as 1h, or a time in RFC 3339. The default is latest."}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Offsets"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/topics/{topic}/groups:
    parameters: [{$ref: "#/components/parameters/topic"}]
    get:
      operationId: getTopicGroups
      tags: [topics]
      summary: List the groups that read a topic, with their lag in it
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/TopicGroups"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/topics/{topic}/schedules:
    parameters: [{$ref: "#/components/parameters/topic"}]
    get:
      operationId: listSchedules
      tags: [topics]
      summary: List the scheduled messages of a stream
      parameters:
        - {name: from, in: query, schema: {type: integer, format: int64}, description: The next field of the previous page.}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Schedules"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/topics/{topic}/schedules/{subject}:
    parameters: [{$ref: "#/components/parameters/topic"}, {name: subject, in: path, required: true, schema: {type: string}}]
    delete:
      operationId: cancelSchedule
      tags: [topics]
      summary: Cancel the schedule of a subject
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Cancellation"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/topics/{topic}/trim:
    parameters: [{$ref: "#/components/parameters/topic"}]
    post:
      operationId: trimTopic
      tags: [topics]
      summary: Delete the records of a partition before a position
      parameters:
        - {name: partition, in: query, required: true, schema: {type: integer, minimum: 0}, description: "The partition."}
        - {name: before, in: query, required: true, schema: {type: string}, description: "A position: earliest, latest, an offset such as 17, -10 for the last ten, a duration such as 1h, or a time in RFC 3339."}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Trimmed"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/topics/{topic}/compact:
    parameters: [{$ref: "#/components/parameters/topic"}]
    post:
      operationId: compactTopic
      tags: [topics]
      summary: Start the cleaner for a topic; the description of the topic shows its state
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Named"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/groups:
    get:
      operationId: listGroups
      tags: [groups]
      summary: List the consumer groups that the user may describe
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Groups"}}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: createGroup
      tags: [groups]
      summary: Create a consumer group
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/Creation"}}}}
      responses:
        "201": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Named"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/groups/{group}:
    parameters: [{$ref: "#/components/parameters/group"}]
    get:
      operationId: getGroup
      tags: [groups]
      summary: Show the settings and members of a group
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Group"}}}}
        default: {$ref: "#/components/responses/Error"}
    patch:
      operationId: alterGroup
      tags: [groups]
      summary: Change settings of a group
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/Change"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Named"}}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: deleteGroup
      tags: [groups]
      summary: Delete a group and its committed offsets
      parameters:
        - {$ref: "#/components/parameters/force"}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Named"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/groups/{group}/lag:
    parameters: [{$ref: "#/components/parameters/group"}]
    get:
      operationId: getLag
      tags: [groups]
      summary: Show the committed offsets and the lag of a group
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Lag"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/groups/{group}/seek:
    parameters: [{$ref: "#/components/parameters/group"}]
    post:
      operationId: seekGroup
      tags: [groups]
      summary: Reset the committed offsets of a group
      parameters:
        - {$ref: "#/components/parameters/dry_run"}
        - {name: force, in: query, schema: {type: boolean}, description: "Proceed even if the group has members, or a queue deletes the skipped records."}
        - name: repeat
          in: query
          schema: {type: string, enum: ["true", "false"]}
          description: Whether finished records are delivered again. By default, they are in the partitions that move back.
        - {$ref: "#/components/parameters/expect"}
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/Seek"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Moves"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/groups/{group}/redrive:
    parameters: [{$ref: "#/components/parameters/group"}]
    post:
      operationId: redriveGroup
      tags: [groups]
      summary: Redeliver the dead letters of a group
      parameters:
        - {$ref: "#/components/parameters/dry_run"}
        - {$ref: "#/components/parameters/expect"}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Redriven"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/transactions:
    get:
      operationId: listTransactions
      tags: [transactions]
      summary: List the transactions that have not ended
      parameters:
        - {name: all, in: query, schema: {type: boolean}, description: Also list idle ids.}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Transactions"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/transactions/{id}:
    parameters: [{$ref: "#/components/parameters/transaction"}]
    get:
      operationId: getTransaction
      tags: [transactions]
      summary: Show a transactional id, and the outcome of one of its transactions
      parameters:
        - {$ref: "#/components/parameters/serial"}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Transaction"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/transactions/{id}/abort:
    parameters: [{$ref: "#/components/parameters/transaction"}]
    post:
      operationId: abortTransaction
      tags: [transactions]
      summary: Abort a transaction unless it is already committed or aborted
      parameters:
        - {$ref: "#/components/parameters/serial"}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Transaction"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/buckets:
    get:
      operationId: listBuckets
      tags: [buckets]
      summary: List the key-value stores and JetStream object stores that the user may describe
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Buckets"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/buckets/{bucket}/keys:
    parameters: [{$ref: "#/components/parameters/bucket"}]
    get:
      operationId: listKeys
      tags: [buckets]
      summary: List keys with a preview of their values
      parameters:
        - {$ref: "#/components/parameters/prefix"}
        - {$ref: "#/components/parameters/after"}
        - {$ref: "#/components/parameters/names"}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Entries"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/buckets/{bucket}/keys/{key}:
    parameters: [{$ref: "#/components/parameters/bucket"}, {$ref: "#/components/parameters/key"}]
    get:
      operationId: getKey
      tags: [buckets]
      summary: Show the whole value of a key
      parameters:
        - {name: revision, in: query, schema: {type: integer, format: int64}, description: The default is the current value.}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Entry"}}}}
        default: {$ref: "#/components/responses/Error"}
    put:
      operationId: putKey
      tags: [buckets]
      summary: Set the value of a key in an existing key-value store
      parameters: [{$ref: "#/components/parameters/expectedRevision"}]
      requestBody:
        description: The value, whatever the content type is.
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/KeyReceipt"}}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: deleteKey
      tags: [buckets]
      summary: Delete a key, which adds a revision to its history
      parameters: [{$ref: "#/components/parameters/expectedRevision"}]
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/KeyReceipt"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/buckets/{bucket}/keys/{key}/history:
    parameters: [{$ref: "#/components/parameters/bucket"}, {$ref: "#/components/parameters/key"}]
    get:
      operationId: getKeyHistory
      tags: [buckets]
      summary: List the revisions of a key, the oldest first
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Entries"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/buckets/{bucket}/files:
    parameters: [{$ref: "#/components/parameters/bucket"}]
    get:
      operationId: listFiles
      tags: [buckets]
      summary: List the objects in a JetStream object store
      parameters:
        - {$ref: "#/components/parameters/prefix"}
        - {$ref: "#/components/parameters/after"}
        - {$ref: "#/components/parameters/names"}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Files"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/buckets/{bucket}/files/{file}:
    parameters: [{$ref: "#/components/parameters/bucket"}, {$ref: "#/components/parameters/file"}]
    get:
      operationId: getFile
      tags: [buckets]
      summary: Download an object
      responses:
        "200": {description: Success, content: {application/octet-stream: {}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/tier:
    get:
      operationId: listTieredTopics
      tags: [tier]
      summary: List the topics in object storage
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/TieredTopics"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/tier/{source}/attach:
    parameters: [{name: source, in: path, required: true, schema: {type: string}, description: A name or a tier id.}]
    post:
      operationId: attachTopic
      tags: [tier]
      summary: Attach a topic from object storage as read-only
      parameters:
        - {name: as, in: query, schema: {type: string}, description: The name of the topic in this cluster.}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/TieredTopic"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/tier/{source}/release:
    parameters: [{name: source, in: path, required: true, schema: {type: string}, description: A topic of this cluster.}]
    post:
      operationId: releaseTopic
      tags: [tier]
      summary: Stop writes to a tiered topic, and upload all its records
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/TieredTopic"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/tier/{source}/takeover:
    parameters: [{name: source, in: path, required: true, schema: {type: string}, description: A name or a tier id.}]
    post:
      operationId: takeOverTopic
      tags: [tier]
      summary: Make this cluster the owner of a topic in object storage
      parameters:
        - {name: as, in: query, schema: {type: string}, description: The name of the topic in this cluster.}
        - {name: force, in: query, schema: {type: boolean}, description: Accept the loss of the newest records if the owner has not released the topic.}
        - {name: discard_local, in: query, schema: {type: boolean}, description: Set the local logs aside if they differ from object storage.}
        - {name: dry_run, in: query, schema: {type: boolean}, description: Only report the effects.}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/TieredTopic"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/mirrors:
    get:
      operationId: listMirrors
      tags: [mirrors]
      summary: List the mirrors of the cluster
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Mirrors"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/mirrors/{mirror}:
    parameters: [{name: mirror, in: path, required: true, schema: {type: string}}]
    get:
      operationId: getMirror
      tags: [mirrors]
      summary: Show a mirror
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Mirror"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/mirrors/{mirror}/promote:
    parameters: [{name: mirror, in: path, required: true, schema: {type: string}}]
    post:
      operationId: promoteMirror
      tags: [mirrors]
      summary: Make the copies of a mirror writable
      description: The request waits for a few seconds. Repeat it until the response has no field waiting.
      parameters:
        - {name: topics, in: query, schema: {type: string}, description: "Names separated by commas, in which * matches any characters. The default is all topics."}
        - {name: force, in: query, schema: {type: boolean}, description: Promote the copies even if they may be incomplete or a selected topic is refused.}
        - {name: waited_ms, in: query, schema: {type: integer, minimum: 0}, description: The milliseconds since your first attempt.}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Promotion"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/users:
    get:
      operationId: listUsers
      tags: [users]
      summary: List the users
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Users"}}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: addUser
      tags: [users]
      summary: Add a user
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/UserChange"}}}}
      responses:
        "201": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/User"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/users/{user}:
    parameters: [{$ref: "#/components/parameters/user"}]
    get:
      operationId: getUser
      tags: [users]
      summary: Show a user
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/User"}}}}
        default: {$ref: "#/components/responses/Error"}
    patch:
      operationId: alterUser
      tags: [users]
      summary: Change the credentials or quotas of a user
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/UserChange"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/User"}}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: deleteUser
      tags: [users]
      summary: Delete a user and its rules
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/DeletedUser"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/users/{user}/rules:
    parameters: [{$ref: "#/components/parameters/user"}]
    get:
      operationId: listRules
      tags: [users]
      summary: List the rules of a user
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Rules"}}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: addRule
      tags: [users]
      summary: Add a rule for each action
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/RuleChange"}}}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Named"}}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: deleteRule
      tags: [users]
      summary: Delete the rule of each action
      parameters:
        - {name: action, in: query, required: true, schema: {type: string}}
        - {name: resource, in: query, required: true, schema: {type: string}}
        - {name: deny, in: query, schema: {type: boolean}}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Named"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/cluster:
    get:
      operationId: getCluster
      tags: [cluster]
      summary: Show the brokers, their problems, and the under-replicated partitions
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Cluster"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/cluster/moves:
    get:
      operationId: listMoves
      tags: [cluster]
      summary: List the pending replica moves
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/ReplicaMoves"}}}}
        default: {$ref: "#/components/responses/Error"}
    delete:
      operationId: cancelMoves
      tags: [cluster]
      summary: Cancel the pending moves, and pause automatic balancing
      parameters:
        - {$ref: "#/components/parameters/dry_run"}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/ReplicaMoves"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/cluster/rebalance:
    post:
      operationId: rebalance
      tags: [cluster]
      summary: Spread replicas and leaders evenly
      parameters:
        - {$ref: "#/components/parameters/dry_run"}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/ReplicaMoves"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/cluster/brokers/{broker}/drain:
    parameters: [{$ref: "#/components/parameters/broker"}]
    post:
      operationId: drainBroker
      tags: [cluster]
      summary: Move all replicas away from a broker
      parameters:
        - {$ref: "#/components/parameters/dry_run"}
        - {name: fewer_racks, in: query, schema: {type: boolean}, description: "The replicas of a partition may end up in fewer racks."}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/ReplicaMoves"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/cluster/brokers/{broker}/undrain:
    parameters: [{$ref: "#/components/parameters/broker"}]
    post:
      operationId: undrainBroker
      tags: [cluster]
      summary: Let a broker have replicas again
      parameters:
        - {$ref: "#/components/parameters/dry_run"}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/ReplicaMoves"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/cluster/plugins:
    get:
      operationId: listPlugins
      tags: [cluster]
      summary: List the plugins of a broker
      parameters:
        - {name: broker, in: query, schema: {type: integer, minimum: 0}, description: "The default is the broker that handles the request."}
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Plugins"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/cluster/bridges:
    get:
      operationId: listBridges
      tags: [cluster]
      summary: List the bridges of the broker that handles the request
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Bridges"}}}}
        default: {$ref: "#/components/responses/Error"}
  /v1/cluster/connections:
    get:
      operationId: listConnections
      tags: [cluster]
      summary: List the connections to the client ports of all brokers
      responses:
        "200": {description: Success, content: {application/json: {schema: {$ref: "#/components/schemas/Connections"}}}}
        default: {$ref: "#/components/responses/Error"}
components:
  securitySchemes:
    password: {type: http, scheme: basic}
    token: {type: http, scheme: bearer}
  parameters:
    expectedRevision: {name: revision, in: query, schema: {type: integer, format: int64}, description: "Change the key only if this is its newest revision. 0 requires a key without a history."}
    topic: {name: topic, in: path, required: true, schema: {type: string}}
    group: {name: group, in: path, required: true, schema: {type: string}}
    bucket: {name: bucket, in: path, required: true, schema: {type: string}}
    key: {name: key, in: path, required: true, schema: {type: string}}
    file: {name: file, in: path, required: true, schema: {type: string}}
    user: {name: user, in: path, required: true, schema: {type: string}}
    prefix: {name: prefix, in: query, schema: {type: string}, description: Only names with this prefix.}
    after: {name: after, in: query, schema: {type: string}, description: The next field of the previous page.}
    names: {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 1000}, description: Names at most.}
    transaction: {name: id, in: path, required: true, schema: {type: string}}
    serial: {name: serial, in: query, schema: {type: integer, minimum: 1}, description: The default is the newest transaction.}
    broker: {name: broker, in: path, required: true, schema: {type: integer, minimum: 0}}
    partition: {name: partition, in: query, schema: {type: integer, minimum: 0}, description: The default is all partitions.}
    dry_run: {name: dry_run, in: query, schema: {type: boolean}, description: Show the result and change nothing.}
    expect: {name: expect, in: query, schema: {type: string}, description: The preview of a dry run. The request applies only to what that has shown.}
    force: {name: force, in: query, schema: {type: boolean}, description: Proceed even if the group has members.}
  responses:
    Error:
      description: A failure. Its status follows from its code.
      content:
        application/json:
          schema: {type: object, required: [error], properties: {error: {$ref: "#/components/schemas/Fault"}}}
  schemas:
    Fault:
      type: object
      required: [code, message, hint, retriable, outcome]
      properties:
        code: {type: string, description: A code of protocol/ERRORS.md., example: UNKNOWN_TOPIC}
        message: {type: string}
        hint: {type: string, description: What to do. May be empty.}
        retriable: {type: boolean, description: The same request may succeed later.}
        outcome: {type: string, enum: [definite, unknown], description: "If unknown, the request may have taken effect."}
    Receipt:
      type: object
      required: [topic, partition, offset, durability, duplicate]
      properties:
        topic: {type: string}
        partition: {type: integer}
        offset: {type: integer, format: int64}
        durability: {type: string, example: disk}
        duplicate: {type: boolean, description: An earlier record has the same id. The offset is that of the earlier record.}
    Receipts:
      type: object
      description: The outcomes in the order of the lines. After a failure, the status is that of error, and later lines may not have been sent.
      required: [stored, records]
      properties:
        stored: {type: integer, format: int64}
        duplicates: {type: integer, format: int64, description: "How many of the records in stored were not written, because an earlier record has their id. It is left out if there are none."}
        records: {type: array, items: {$ref: "#/components/schemas/Outcome"}}
        error: {$ref: "#/components/schemas/Fault"}
    Outcome:
      oneOf: [{$ref: "#/components/schemas/Receipt"}, {type: object, required: [error], properties: {error: {$ref: "#/components/schemas/Fault"}}}]
    TopicGroups:
      type: object
      required: [groups]
      properties:
        groups: {type: array, items: {$ref: "#/components/schemas/TopicGroup"}}
        more: {type: integer, format: int64}
    TopicGroup:
      type: object
      required: [name, members, lag, lag_seconds]
      properties:
        name: {type: string}
        members: {type: integer, format: int64}
        lag: {type: integer, format: int64}
        lag_seconds: {type: number}
        unknown_partitions: {type: integer, format: int64}
        estimate: {type: boolean, description: The lag may include records that compaction has removed.}
    Schedules:
      type: object
      required: [schedules, waiting, stuck, dropped]
      properties:
        schedules: {type: array, items: {$ref: "#/components/schemas/Schedule"}}
        next: {type: integer, format: int64}
        waiting: {type: integer}
        stuck: {type: integer}
        dropped: {type: integer, format: int64}
    Schedule:
      type: object
      required: [subject, offset, pattern, target, due, author]
      properties:
        subject: {type: string}
        offset: {type: integer, format: int64}
        pattern: {type: string}
        target: {type: string}
        due: {type: string}
        ends: {type: string, description: When the stream removes a repeating schedule.}
        author: {type: string}
        error: {type: string, description: Why the due message is not stored yet.}
    Cancellation:
      type: object
      required: [subject, cancelled]
      properties:
        subject: {type: string}
        cancelled: {type: boolean, description: False if the subject has had no schedule.}
    Buckets:
      type: object
      required: [buckets]
      properties:
        buckets: {type: array, items: {$ref: "#/components/schemas/Bucket"}}
    Bucket:
      type: object
      description: The kind is keys or files.
      required: [name, kind, topic]
      properties:
        name: {type: string}
        kind: {type: string}
        topic: {type: string}
        history: {type: integer, format: int64}
    Entries:
      type: object
      required: [entries]
      properties:
        entries: {type: array, items: {$ref: "#/components/schemas/Entry"}}
        next: {type: string}
    Entry:
      type: object
      description: The operation is put, delete, purge or expire.
      required: [key, revision, time, operation, bytes]
      properties:
        key: {type: string}
        revision: {type: integer, format: int64}
        time: {type: string, format: date-time}
        operation: {type: string}
        bytes: {type: integer, format: int64}
        value: {type: string}
        value_base64: {type: string, format: byte}
        truncated: {type: boolean}
        ttl: {type: string, description: The header Nats-TTL of the revision.}
    KeyReceipt:
      type: object
      description: The operation is put or delete.
      required: [key, revision, operation]
      properties:
        key: {type: string}
        revision: {type: integer, format: int64}
        operation: {type: string}
    Files:
      type: object
      required: [files]
      properties:
        files: {type: array, items: {$ref: "#/components/schemas/File"}}
        next: {type: string}
    File:
      type: object
      required: [name, bytes, time]
      properties:
        name: {type: string}
        bytes: {type: integer, format: int64}
        time: {type: string, format: date-time}
        description: {type: string}
        digest: {type: string}
        id: {type: string}
        link: {type: string}
        error: {type: string}
    Users:
      type: object
      required: [users]
      properties:
        users: {type: array, items: {$ref: "#/components/schemas/User"}}
    User:
      type: object
      description: Only the response that creates a token has new_token.
      required: [name, admin, logins, rules]
      properties:
        name: {type: string}
        admin: {type: boolean}
        logins: {type: array, items: {type: string}}
        rules: {type: integer, format: int64}
        nkey: {type: string}
        certificate: {type: string}
        bytes_in: {type: integer, format: int64}
        bytes_out: {type: integer, format: int64}
        connections: {type: integer, format: int64}
        identities:
          type: array
          items: {type: object, required: [name, issuer], properties: {name: {type: string}, issuer: {type: string}}}
        new_token: {type: string}
    DeletedUser:
      type: object
      required: [name]
      properties:
        name: {type: string}
        owned:
          type: array
          description: The work that stops, because it needs the rights of this user.
          items:
            type: object
            required: [kind, name, owner, repair]
            properties: {kind: {type: string}, name: {type: string}, owner: {type: string}, repair: {type: string}, error: {type: string}}
        unchecked: {type: array, items: {type: string}, description: "What the list may lack, and why."}
    UserChange:
      type: object
      description: Only a new user has a name here. An empty string removes a credential.
      properties:
        name: {type: string}
        admin: {type: boolean}
        password: {type: string}
        token: {type: boolean}
        identities: {type: array, items: {type: string}, description: "Replaces all identities, such as corp:group=helpdesk."}
        add_identity: {type: string}
        remove_identity: {type: string}
        nkey: {type: string}
        certificate: {type: string}
        bytes_in: {type: integer, format: int64}
        bytes_out: {type: integer, format: int64}
        connections: {type: integer, format: int64}
    Rules:
      type: object
      required: [rules]
      properties:
        rules: {type: array, items: {$ref: "#/components/schemas/Rule"}}
    Rule:
      type: object
      required: [user, action, resource, deny]
      properties:
        user: {type: string}
        action: {type: string}
        resource: {type: string}
        deny: {type: boolean}
    RuleChange:
      type: object
      description: Several actions are joined by commas.
      required: [action, resource]
      properties:
        action: {type: string}
        resource: {type: string}
        deny: {type: boolean}
    Record:
      type: object
      description: A record as trunkline sub --json prints it. Bytes that are not UTF-8 are in the fields that end with _base64.
      required: [topic, partition, offset, timestamp, headers]
      properties:
        topic: {type: string}
        partition: {type: integer}
        offset: {type: integer, format: int64}
        timestamp: {type: string, nullable: true, example: "2026-11-22T08:00:00.000Z"}
        key: {type: string, nullable: true}
        key_base64: {type: string, format: byte}
        value: {type: string, nullable: true}
        value_base64: {type: string, format: byte}
        headers: {type: object, additionalProperties: {type: array, items: {type: string}}}
        key_decoded: {nullable: true, description: "With decode: the key as any JSON value."}
        key_message: {type: string, description: The full name of the Protobuf message.}
        key_schema_id: {type: integer}
        key_schema_guid: {type: string, description: Replaces the id if a header names the schema by its GUID.}
        key_decode_error: {type: string, description: Why the key is not decoded.}
        value_decoded: {nullable: true, description: "With decode: the value as any JSON value."}
        value_message: {type: string, description: The full name of the Protobuf message.}
        value_schema_id: {type: integer}
        value_schema_guid: {type: string, description: Replaces the id if a header names the schema by its GUID.}
        value_decode_error: {type: string, description: Why the value is not decoded.}
        header_list:
          type: array
          description: All headers in their order, if headers cannot represent them exactly.
          items:
            type: object
            properties:
              name: {type: string}
              name_base64: {type: string, format: byte}
              value: {type: string, nullable: true}
              value_base64: {type: string, format: byte}
    Page:
      type: object
      required: [records, next, scanned, remaining]
      properties:
        records: {type: array, items: {$ref: "#/components/schemas/Record"}, description: "By partition, and then by offset."}
        next: {type: string, description: Pass this value as from to read the next page., example: "0@17,1@5"}
        scanned: {type: integer, format: int64, description: Records that were scanned.}
        remaining: {type: integer, format: int64, description: Offsets between next and the end. 0 means that everything was read.}
        warnings: {type: array, items: {$ref: "#/components/schemas/Fault"}, description: "Records that were skipped because they are corrupt, deleted, not decodable or after the start of an open transaction, and conditions that seem to have another syntax or had nothing to compare in this page."}
    Settings:
      type: object
      description: Settings of docs/reference/settings.md.
      additionalProperties:
        anyOf: [{type: string}, {type: number}, {type: boolean}, {type: array, items: {type: string}}]
    Creation:
      type: object
      additionalProperties: false
      required: [name]
      properties:
        name: {type: string}
        settings: {$ref: "#/components/schemas/Settings"}
    Change:
      type: object
      additionalProperties: false
      required: [settings]
      properties:
        settings: {$ref: "#/components/schemas/Settings"}
    Seek:
      type: object
      description: Has either to or from.
      additionalProperties: false
      properties:
        to: {type: array, items: {type: string}, description: Addresses with positions., example: [orders@earliest, refunds/0@17]}
        from: {type: string, description: A group whose committed offsets are copied.}
    Named:
      type: object
      required: [name]
      properties:
        name: {type: string}
    Trimmed:
      type: object
      required: [topic, partition, log_start]
      properties:
        topic: {type: string}
        partition: {type: integer}
        log_start: {type: integer, format: int64}
    Topics:
      type: object
      required: [topics]
      properties:
        topics: {type: array, nullable: true, items: {$ref: "#/components/schemas/Topic"}}
    Topic:
      type: object
      required: [name, id, settings, plan, partitions]
      properties:
        name: {type: string}
        id: {type: string}
        settings: {type: object, additionalProperties: true}
        plan: {$ref: "#/components/schemas/Plan"}
        partitions: {type: array, nullable: true, items: {$ref: "#/components/schemas/Partition"}}
        live: {type: boolean}
        gaps: {type: boolean, description: Compaction or deleted messages may have left offsets without records.}
        flows: {type: object, additionalProperties: {type: string}, description: "The sources, transform, republishing and owner of a stream."}
        ignored: {type: array, items: {type: string}}
        mirror: {type: string}
        kept: {type: boolean}
    Offsets:
      type: object
      required: [topic, partitions]
      properties:
        topic: {type: string}
        partitions: {type: array, nullable: true, items: {$ref: "#/components/schemas/Offset"}}
    Groups:
      type: object
      required: [groups]
      properties:
        groups: {type: array, nullable: true, items: {$ref: "#/components/schemas/Summary"}}
    Group:
      type: object
      required: [name, id, generation, members, partitions, lag, settings, settled, member_list]
      properties:
        name: {type: string}
        id: {type: string}
        generation: {type: integer, format: int64}
        members: {type: integer}
        partitions: {type: integer}
        lag: {type: integer, format: int64}
        given_up: {type: integer, format: int64}
        skipped: {type: integer, format: int64}
        estimate: {type: boolean, description: The lag may include records that compaction has removed.}
        broker: {type: integer, nullable: true}
        home: {type: string}
        damage: {type: string}
        settings: {type: object, additionalProperties: {type: string}}
        settled: {type: boolean}
        kafka:
          type: object
          description: Only while members use the Kafka protocol.
          properties:
            state: {type: string}
            protocol_type: {type: string}
            protocol: {type: string}
            rebalance_seconds: {type: number}
        records: {$ref: "#/components/schemas/RecordsInfo"}
        held: {type: integer, format: int64, description: "The part of the lag that is in interest streams, which may delete these records with the group. -1: unknown."}
        member_list: {type: array, nullable: true, items: {$ref: "#/components/schemas/MemberInfo"}}
    Lag:
      type: object
      required: [name, lag, lag_seconds, partitions]
      properties:
        name: {type: string}
        lag: {type: integer, format: int64}
        lag_seconds: {type: number}
        estimate: {type: boolean, description: The lag may include records that compaction has removed.}
        member_list: {type: array, nullable: true, items: {$ref: "#/components/schemas/MemberInfo"}}
        partitions: {type: array, nullable: true, items: {$ref: "#/components/schemas/PartitionLag"}}
    Moves:
      type: object
      required: [group, dry_run, moves]
      properties:
        group: {type: string}
        dry_run: {type: boolean}
        moves: {type: array, nullable: true, items: {$ref: "#/components/schemas/Move"}}
        preview: {type: string, description: Set by a dry run. Pass it as expect.}
    TieredTopics:
      type: object
      required: [url, topics]
      properties:
        url: {type: string}
        topics: {type: array, items: {$ref: "#/components/schemas/TieredTopic"}}
    TieredTopic:
      type: object
      required: [name, id, partitions, offsets, bytes, state]
      properties:
        name: {type: string}
        id: {type: string, description: The tier id.}
        partitions: {type: integer}
        offsets: {type: integer, format: int64, description: Counts uploaded records and transaction markers.}
        bytes: {type: integer, format: int64}
        written: {type: string, format: date-time}
        state: {type: string, enum: [owned, attached, frozen, detached]}
        topic: {type: string, description: Its name in this cluster.}
        released: {type: boolean, description: The owner has uploaded all records.}
        copy_of: {type: string, description: The tier id of the topic from whose backup it was restored.}
        warning: {type: string, description: What a takeover loses or changes.}
        error: {type: string}
    Redriven:
      type: object
      required: [group, dry_run, records, deleted]
      properties:
        group: {type: string}
        dry_run: {type: boolean}
        records: {type: integer}
        deleted: {type: integer}
        oldest:
          type: array
          description: Set by a dry run. The oldest waiting dead letter of each partition.
          items: {type: object, properties: {topic: {type: string}, partition: {type: integer}, offset: {type: integer, format: int64}}}
        preview: {type: string, description: Set by a dry run. Pass it as expect.}
    Cluster:
      type: object
      required: [cluster, controller, level, brokers, offline]
      properties:
        cluster: {type: string}
        controller: {type: integer, nullable: true}
        level: {type: integer}
        metadata_error: {type: string}
        metadata_store: {type: string}
        groups_min_insync: {type: integer}
        notes: {type: array, nullable: true, items: {$ref: "#/components/schemas/Problem"}}
        brokers: {type: array, nullable: true, items: {$ref: "#/components/schemas/ClusterBroker"}}
        offline: {type: array, nullable: true, items: {$ref: "#/components/schemas/OfflinePartition"}}
        under_replicated: {type: array, nullable: true, items: {$ref: "#/components/schemas/PartitionReplicas"}}
        below_min_insync: {type: array, nullable: true, items: {$ref: "#/components/schemas/PartitionReplicas"}}
        damaged: {type: array, nullable: true, items: {$ref: "#/components/schemas/DamagedReplica"}}
        problems: {type: array, nullable: true, items: {$ref: "#/components/schemas/Problem"}}
        moving: {type: integer}
    ReplicaMoves:
      type: object
      required: [dry_run, balance, rate, count, bytes, copied, seconds, moves, stuck_count, stuck]
      properties:
        dry_run: {type: boolean}
        balance: {type: string}
        rate: {type: integer, format: int64}
        count: {type: integer}
        bytes: {type: integer, format: int64}
        copied: {type: integer, format: int64}
        seconds: {type: integer, format: int64}
        moves: {type: array, nullable: true, items: {$ref: "#/components/schemas/ReplicaMove"}}
        stuck_count: {type: integer}
        stuck: {type: array, nullable: true, items: {$ref: "#/components/schemas/Obstacle"}}
    Plugins:
      type: object
      required: [plugins]
      properties:
        plugins: {type: array, nullable: true, items: {$ref: "#/components/schemas/Plugin"}}
    Bridges:
      type: object
      required: [bridges]
      properties:
        bridges: {type: array, nullable: true, items: {$ref: "#/components/schemas/Bridge"}}
    Mirrors:
      type: object
      required: [mirrors]
      properties:
        mirrors: {type: array, items: {$ref: "#/components/schemas/Mirror"}}
    Mirror:
      type: object
      required: [name, state, broker, copied, lag, rate, remaining_seconds, checked_seconds, groups, topics]
      properties:
        name: {type: string}
        protocol: {type: string}
        source: {type: string}
        source_is_trunkline: {type: boolean}
        state: {type: string}
        error: {type: string}
        broker: {type: integer}
        copied: {type: integer, format: int64}
        lag: {type: integer, format: int64}
        rate: {type: number}
        remaining_seconds: {type: integer, format: int64}
        checked_seconds: {type: number}
        groups: {type: integer}
        warnings: {type: array, items: {type: string}}
        notes: {type: array, items: {type: string}}
        topics: {type: array, items: {$ref: "#/components/schemas/MirrorTopic"}}
        standby: {$ref: "#/components/schemas/Standby"}
    Standby:
      type: object
      required: [cluster, term]
      properties:
        cluster: {type: string}
        role: {type: string}
        term: {type: integer, format: int64}
        peer: {type: string}
        peer_role: {type: string}
        peer_term: {type: integer, format: int64}
        partial: {type: boolean}
        stopped: {type: string}
        confirmed: {type: boolean}
        fence: {type: integer, format: int64}
        pending: {type: array, items: {type: string}}
        obstacles: {type: array, items: {type: string}}
        forcible: {type: array, items: {type: string}}
        kept: {type: array, items: {type: string}}
        differences: {type: array, items: {$ref: "#/components/schemas/Difference"}}
    Difference:
      type: object
      required: [topic, partitions]
      properties:
        topic: {type: string}
        partitions: {type: array, items: {$ref: "#/components/schemas/PartitionDifference"}}
        save: {type: string}
    PartitionDifference:
      type: object
      required: [partition, from, to]
      properties:
        partition: {type: integer}
        from: {type: integer, format: int64}
        to: {type: integer, format: int64}
        cause: {type: string}
    MirrorTopic:
      type: object
      required: [name, state, partitions, copied, lag]
      properties:
        name: {type: string}
        state: {type: string}
        error: {type: string}
        partitions: {type: integer}
        copied: {type: integer, format: int64}
        lag: {type: integer, format: int64}
        lost: {type: integer, format: int64}
        grown: {type: integer, format: int64}
        kept: {type: boolean}
        pending: {type: string}
        warnings: {type: array, items: {type: string}}
        notes: {type: array, items: {type: string}}
        ends: {type: array, items: {type: integer, format: int64}}
        source_ends: {type: array, items: {type: integer, format: int64}}
    Promotion:
      type: object
      required: [mirror, promoted]
      properties:
        mirror: {type: string}
        promoted: {type: array, items: {type: string}}
        waiting: {type: array, items: {type: string}}
        warnings: {type: array, items: {type: string}}
    Connections:
      type: object
      required: [connections]
      properties:
        connections: {type: array, nullable: true, items: {$ref: "#/components/schemas/Connection"}}
        unanswered: {type: array, nullable: true, items: {type: integer}}
    Plan:
      type: object
      required: [version, kind, partitions]
      properties:
        version: {type: integer, format: int64}
        kind: {type: string}
        partitions: {type: integer}
        partitioner: {type: string}
    Partition:
      type: object
      required: [partition, leader, epoch, replicas, isr]
      properties:
        partition: {type: integer}
        leader: {type: integer}
        epoch: {type: integer}
        replicas: {type: array, nullable: true, items: {type: integer}}
        isr: {type: array, nullable: true, items: {type: integer}}
        state: {type: string}
        error: {type: string}
        reason: {type: string}
        log_start: {type: integer, format: int64}
        high_watermark: {type: integer, format: int64}
        log_end: {type: integer, format: int64}
        bytes: {type: integer, format: int64}
        segments: {type: integer}
        delayed: {type: integer, format: int64, description: Offsets from the high watermark on that wait for an open transaction.}
        hidden: {type: integer, format: int64, description: Transaction markers and aborted records below high_watermark.}
        tier:
          type: object
          description: Where the records of a tiered partition are. Only for a single topic, and if the leader responds.
          required: [local_start, local_bytes, uploaded_end, remote_bytes, objects, backlog_bytes, backlog_seconds]
          properties:
            local_start: {type: integer, format: int64}
            local_bytes: {type: integer, format: int64}
            uploaded_end: {type: integer, format: int64, description: It is -1 until the leader has read the manifest from object storage.}
            remote_bytes: {type: integer, format: int64}
            objects: {type: integer}
            backlog_bytes: {type: integer, format: int64}
            backlog_seconds: {type: integer, format: int64}
            attached: {type: boolean}
            error: {type: string}
        cleaning:
          type: object
          required: [state, dirty_bytes]
          properties:
            state: {type: string, enum: [idle, waiting, running, failed]}
            dirty_bytes: {type: integer, format: int64}
            last_pass: {type: string, format: date-time}
            unanswered: {type: integer, description: The number of replicas whose brokers have not answered.}
            error: {type: string}
    Offset:
      type: object
      required: [partition, offset, timestamp, log_start, high_watermark]
      properties:
        partition: {type: integer}
        offset: {type: integer, format: int64}
        timestamp: {type: string, nullable: true}
        log_start: {type: integer, format: int64}
        high_watermark: {type: integer, format: int64}
        hidden: {type: integer, format: int64, description: Transaction markers and aborted records below offset and high_watermark.}
        delayed: {type: integer, format: int64, description: Offsets from the high watermark on that wait for an open transaction.}
        error: {type: string}
    Summary:
      type: object
      required: [name, id, generation, members, partitions, lag]
      properties:
        name: {type: string}
        id: {type: string}
        generation: {type: integer, format: int64}
        members: {type: integer}
        partitions: {type: integer}
        lag: {type: integer, format: int64}
        given_up: {type: integer, format: int64}
        skipped: {type: integer, format: int64}
        estimate: {type: boolean, description: The lag may include records that compaction has removed.}
        broker: {type: integer, nullable: true}
        home: {type: string}
    RecordsInfo:
      type: object
      required: [in_flight, delayed, lost, given_up, stale_acks]
      properties:
        in_flight: {type: integer}
        delayed: {type: integer}
        lost: {type: integer, format: int64}
        given_up: {type: integer, format: int64}
        stale_acks: {type: integer, format: int64}
        dead_letter_error: {type: string}
        last_given_up: {type: string, format: date-time}
        paused_until: {type: string, format: date-time}
    MemberInfo:
      type: object
      required: [id, connected, topics, partitions]
      properties:
        id: {type: string}
        connected: {type: boolean}
        topics: {type: array, nullable: true, items: {type: string}}
        partitions: {type: integer}
        in_flight: {type: integer}
        address: {type: string}
        client_name: {type: string}
        last_commit: {type: string, format: date-time}
        idle_seconds: {type: number}
    PartitionLag:
      type: object
      required: [topic, partition, member, offset, log_start, high_watermark, lag, lag_seconds, skipped]
      properties:
        topic: {type: string}
        partition: {type: integer}
        member: {type: string}
        offset: {type: integer, format: int64}
        log_start: {type: integer, format: int64}
        high_watermark: {type: integer, format: int64}
        lag: {type: integer, format: int64}
        lag_seconds: {type: number}
        skipped: {type: integer, format: int64}
        estimate: {type: boolean, description: The lag may include records that compaction has removed.}
        done: {type: integer, format: int64}
        delayed: {type: integer, format: int64, description: Offsets from the high watermark on that wait for an open transaction.}
        error: {type: string}
    Move:
      type: object
      required: [topic, partition, from, to]
      properties:
        topic: {type: string}
        partition: {type: integer}
        from: {type: integer, format: int64}
        to: {type: integer, format: int64}
        skips: {type: integer, format: int64, description: In a dry run. Unfinished records that the group will not receive.}
        repeats: {type: integer, format: int64, description: In a dry run. Records that the group will receive again.}
        deletes: {type: integer, format: int64, description: "Skipped records that a queue deletes, unless another consumer needs them."}
        at_most: {type: boolean, description: The counts are upper bounds.}
    Problem:
      type: object
      required: [kind, broker, count, failed, what, fix]
      properties:
        kind: {type: string}
        broker: {type: integer}
        count: {type: integer}
        failed: {type: boolean}
        what: {type: string}
        fix: {type: string}
    ClusterBroker:
      type: object
      required: [id, host, port, state, partitions]
      properties:
        id: {type: integer}
        host: {type: string}
        port: {type: integer}
        state: {type: string}
        reason: {type: string}
        registered: {type: boolean}
        partitions: {type: integer}
        replicas: {type: integer}
        incarnation: {type: integer, format: int64}
        http: {type: string}
        kafka: {type: string}
        kafka_more: {type: string}
        websocket: {type: string}
        version: {type: string}
        rack: {type: string}
        draining: {type: boolean}
        full: {type: boolean}
        slow_disk: {type: boolean}
        voter: {type: string, enum: [running, joining, down]}
    OfflinePartition:
      type: object
      required: [topic, partition, leader, reason]
      properties:
        topic: {type: string}
        partition: {type: integer}
        leader: {type: integer}
        reason: {type: string}
    PartitionReplicas:
      type: object
      required: [topic, partition, leader, replicas, isr, running, min_insync]
      properties:
        topic: {type: string}
        partition: {type: integer}
        leader: {type: integer}
        replicas: {type: array, nullable: true, items: {type: integer}}
        isr: {type: array, nullable: true, items: {type: integer}}
        running: {type: array, nullable: true, items: {type: integer}}
        min_insync: {type: integer}
    DamagedReplica:
      type: object
      required: [topic, partition, broker, offset]
      properties:
        topic: {type: string}
        partition: {type: integer}
        broker: {type: integer}
        offset: {type: integer, format: int64}
    ReplicaMove:
      type: object
      required: [topic, partition, from, to, bytes, copied, state]
      properties:
        topic: {type: string}
        partition: {type: integer}
        from: {type: array, nullable: true, items: {type: integer}}
        to: {type: array, nullable: true, items: {type: integer}}
        bytes: {type: integer, format: int64}
        copied: {type: integer, format: int64}
        state: {type: string}
        reason: {type: string}
    Obstacle:
      type: object
      required: [topic, partition, reason]
      properties:
        topic: {type: string}
        partition: {type: integer}
        reason: {type: string}
    Plugin:
      type: object
      required: [kind, name, version, protocol, state, pid, restarts, rss, sha256, shipped]
      properties:
        kind: {type: string}
        name: {type: string}
        version: {type: string}
        protocol: {type: integer}
        state: {type: string}
        since: {type: string}
        pid: {type: integer}
        restarts: {type: integer}
        rss: {type: integer, format: int64}
        reloads: {type: integer}
        last_error: {type: string}
        last_error_at: {type: string}
        sha256: {type: string}
        shipped: {type: boolean}
        path: {type: string}
        unverified_interpreter: {type: string}
        config_digest: {type: string}
    Bridge:
      type: object
      required: [name, nats, state, flows, dead_letter]
      properties:
        name: {type: string}
        nats: {type: string}
        state: {type: string}
        error: {type: string}
        flows: {type: array, nullable: true, items: {$ref: "#/components/schemas/BridgeFlow"}}
        dead_letter: {type: string}
    Connection:
      type: object
      required: [broker, id, address, start, idle_seconds, subscriptions, pending_bytes, bytes_in, bytes_out]
      properties:
        broker: {type: integer}
        id: {type: integer, format: int64}
        address: {type: string}
        user: {type: string}
        identity: {type: string}
        name: {type: string}
        protocol: {type: string}
        lang: {type: string}
        version: {type: string}
        start: {type: string, format: date-time}
        idle_seconds: {type: number}
        subscriptions: {type: integer}
        pending_bytes: {type: integer}
        bytes_in: {type: integer, format: int64}
        bytes_out: {type: integer, format: int64}
    BridgeFlow:
      type: object
      required: [direction, from, to, state, messages, bytes, rate, lag, looped, dropped, restarts, given_up]
      properties:
        direction: {type: string}
        from: {type: string}
        to: {type: string}
        group: {type: string}
        state: {type: string}
        since: {type: string}
        last_error: {type: string}
        last_error_at: {type: string}
        messages: {type: integer, format: int64}
        bytes: {type: integer, format: int64}
        rate: {type: number}
        lag: {type: integer, format: int64}
        looped: {type: integer, format: int64}
        dropped: {type: integer, format: int64}
        restarts: {type: integer, format: int64}
        given_up: {type: integer, format: int64}
    Transactions:
      type: object
      required: [transactions]
      properties:
        transactions: {type: array, items: {$ref: "#/components/schemas/Transaction"}}
    Transaction:
      type: object
      required: [id, state, serial, age_seconds, timeout_seconds, producer_id, producer_epoch]
      properties:
        id: {type: string}
        user: {type: string}
        state: {type: string, enum: [idle, open, committing, aborting]}
        serial: {type: integer, format: int64}
        outcome: {type: string, enum: [undecided, committed, aborted, unknown]}
        decided_by: {type: string}
        age_seconds: {type: number}
        timeout_seconds: {type: number}
        producer_id: {type: integer, format: int64}
        producer_epoch: {type: integer}
        topics: {type: array, items: {$ref: "#/components/schemas/TransactionTopic"}}
        groups: {type: array, items: {type: string}}
        delayed_groups: {type: array, items: {type: string}}
        error: {type: string}
    TransactionTopic:
      type: object
      required: [topic, partitions]
      properties:
        topic: {type: string}
        partitions: {type: array, items: {type: integer}}
