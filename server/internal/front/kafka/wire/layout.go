package wire

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// layout describes the fields of a request in the versions from min to max. Words are separated by spaces:
//
//	1 2 4 8 16   a field with as many bytes
//	s  b         a string; bytes
//	[ … ]        an array of structures
//	( … )        an array of single values
//
// A field or the beginning of an array may end with its versions, as in :3- or :0-2.
type layout struct {
	min, max int16
	fields   string
}

// layouts ends before the versions of Produce and offsets that name topics by id. The minimums are low, because
// librdkafka concludes from them which codecs and group requests a broker has.
var layouts = map[kmsg.Key]layout{
	kmsg.Produce:                 {0, 12, "s:3- 2 4 [ s [ 4 b ] ]"},
	kmsg.Fetch:                   {4, 13, "4 4 4 4 1 8:7- [ s:0-12 16:13- [ 4 4:9- 8 4:12- 8:5- 4 ] ] [:7- s:0-12 16:13- ( 4 ) ] s:11-"},
	kmsg.ListOffsets:             {1, 11, "4 1:2- [ s [ 4 4:4- 8 ] ] 4:10-"},
	kmsg.Metadata:                {0, 12, "[ 16:10- s ] 1:4- 1:8-10 1:8-"},
	kmsg.OffsetCommit:            {2, 9, "s 4 s s:7- 8:2-4 [ s [ 4 8 4:6- s ] ]"},
	kmsg.OffsetFetch:             {1, 9, "s:0-7 [:0-7 s ( 4 ) ] [:8- s s:9- 4:9- [ s ( 4 ) ] ] 1:7-"},
	kmsg.FindCoordinator:         {0, 4, "s:0-3 1:1- (:4- s )"},
	kmsg.JoinGroup:               {0, 9, "s 4 4:1- s s:5- s [ s b ] s:8-"},
	kmsg.Heartbeat:               {0, 4, "s 4 s s:3-"},
	kmsg.LeaveGroup:              {0, 5, "s s:0-2 [:3- s s s:5- ]"},
	kmsg.SyncGroup:               {0, 5, "s 4 s s:3- s:5- s:5- [ s b ]"},
	kmsg.DescribeGroups:          {0, 5, "( s ) 1:3-"},
	kmsg.ListGroups:              {0, 5, "(:4- s ) (:5- s )"},
	kmsg.ConsumerGroupHeartbeat:  {0, 1, "s s 4 s s 4 ( s ) s:1- s [ 16 ( 4 ) ]"},
	kmsg.ConsumerGroupDescribe:   {0, 1, "( s ) 1"},
	kmsg.SASLHandshake:           {0, 1, "s"},
	kmsg.ApiVersions:             {0, 4, "s:3- s:3-"},
	kmsg.CreateTopics:            {2, 7, "[ s 4 2 [ 4 ( 4 ) ] [ s s ] ] 4 1"},
	kmsg.DeleteTopics:            {1, 6, "(:0-5 s ) [:6- s 16 ] 4"},
	kmsg.DeleteRecords:           {0, 2, "[ s [ 4 8 ] ] 4"},
	kmsg.InitProducerID:          {0, 5, "s 4 8:3- 2:3-"},
	kmsg.OffsetForLeaderEpoch:    {2, 4, "4:3- [ s [ 4 4 4 ] ]"},
	kmsg.AddPartitionsToTxn:      {0, 3, "s 8 2 [ s ( 4 ) ]"},
	kmsg.AddOffsetsToTxn:         {0, 4, "s 8 2 s"},
	kmsg.EndTxn:                  {0, 5, "s 8 2 1"},
	kmsg.TxnOffsetCommit:         {0, 5, "s s 8 2 4:3- s:3- s:3- [ s [ 4 8 4:2- s ] ]"},
	kmsg.DescribeACLs:            {1, 3, "1 s 1 s s 1 1"},
	kmsg.CreateACLs:              {1, 3, "[ 1 s 1 s s 1 1 ]"},
	kmsg.DeleteACLs:              {1, 3, "[ 1 s 1 s s 1 1 ]"},
	kmsg.DescribeConfigs:         {1, 4, "[ 1 s ( s ) ] 1 1:3-"},
	kmsg.AlterConfigs:            {0, 2, "[ 1 s [ s s ] ] 1"},
	kmsg.AlterReplicaLogDirs:     {1, 2, "[ s [ s ( 4 ) ] ]"},
	kmsg.DescribeLogDirs:         {1, 4, "[ s ( 4 ) ]"},
	kmsg.SASLAuthenticate:        {0, 2, "b"},
	kmsg.CreatePartitions:        {0, 3, "[ s 4 [ ( 4 ) ] ] 4 1"},
	kmsg.DeleteGroups:            {0, 2, "( s )"},
	kmsg.IncrementalAlterConfigs: {0, 1, "[ 1 s [ s 1 s ] ] 1"},
	kmsg.OffsetDelete:            {0, 0, "s [ s [ 4 ] ]"},
	kmsg.DescribeCluster:         {0, 1, "1 1:1-"},
	kmsg.DescribeProducers:       {0, 0, "[ s ( 4 ) ]"},
	kmsg.DescribeTransactions:    {0, 0, "( s )"},
	kmsg.ListTransactions:        {0, 2, "( s ) ( 8 ) 8:1- s:2-"},

	kmsg.AlterPartitionAssignments:    {0, 1, "4 1:1- [ s [ 4 ( 4 ) ] ]"},
	kmsg.ListPartitionReassignments:   {0, 0, "4 [ s ( 4 ) ]"},
	kmsg.DescribeClientQuotas:         {0, 1, "[ s 1 s ] 1"},
	kmsg.AlterClientQuotas:            {0, 1, "[ [ s s ] [ s 8 1 ] ] 1"},
	kmsg.DescribeUserSCRAMCredentials: {0, 0, "[ s ]"},
	kmsg.AlterUserSCRAMCredentials:    {0, 0, "[ s 1 ] [ s 1 4 b b ]"},
	kmsg.ListConfigResources:          {0, 1, "(:1- 1 )"},

	kmsg.ShareGroupHeartbeat:       {1, 1, "s s 4 s ( s )"},
	kmsg.ShareGroupDescribe:        {1, 1, "( s ) 1"},
	kmsg.ShareFetch:                {1, 2, "s s 4 4 4 4 4 4 1:2- 1:2- [ 16 [ 4 [ 8 8 b ] ] ] [ 16 ( 4 ) ]"},
	kmsg.ShareAcknowledge:          {1, 2, "s s 4 1:2- [ 16 [ 4 [ 8 8 b ] ] ]"},
	kmsg.DescribeShareGroupOffsets: {0, 1, "[ s [ s ( 4 ) ] ]"},
	kmsg.AlterShareGroupOffsets:    {0, 0, "s [ s [ 4 8 ] ]"},
	kmsg.DeleteShareGroupOffsets:   {0, 0, "s [ s ]"},
}

// field is a parsed word of a layout.
type field struct {
	kind     byte // of the word; 0 for a number
	bytes    int
	min, max int16
	elements []field // of an array
}

var parsed = func() map[kmsg.Key][]field {
	all := make(map[kmsg.Key][]field)
	for key, l := range layouts {
		all[key], _ = parse(strings.Fields(l.fields))
	}
	return all
}()

// parse returns the fields up to the end of an array, and the words after it.
func parse(words []string) (fields []field, rest []string) {
	for len(words) > 0 {
		word, versions, _ := strings.Cut(words[0], ":")
		if words = words[1:]; word == "]" || word == ")" {
			break
		}
		f := field{max: math.MaxInt16}
		_, _ = fmt.Sscanf(versions, "%d-%d", &f.min, &f.max) // either may be missing
		if f.bytes, _ = strconv.Atoi(word); f.bytes == 0 {
			f.kind = word[0]
		}
		if word == "[" || word == "(" {
			f.elements, words = parse(words)
		}
		fields = append(fields, f)
	}
	return fields, words
}
