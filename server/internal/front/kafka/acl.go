package kafka

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Kafka answers in this way if it has no authorizer. Tools and consoles know the code, and continue without ACLs.
var (
	noACLs     = kerr.SecurityDisabled.Code
	noACLsText = new("Trunkline does not offer Kafka's ACLs; its own rules apply to this port, and trunkline acl shows and changes them")
)

func (c *conn) describeACLs(context.Context, *kmsg.DescribeACLsRequest) kmsg.Response {
	return &kmsg.DescribeACLsResponse{ErrorCode: noACLs, ErrorMessage: noACLsText}
}

func (c *conn) createACLs(_ context.Context, r *kmsg.CreateACLsRequest) kmsg.Response {
	return &kmsg.CreateACLsResponse{Results: slices.Repeat([]kmsg.CreateACLsResponseResult{{ErrorCode: noACLs, ErrorMessage: noACLsText}}, len(r.Creations))}
}

func (c *conn) deleteACLs(_ context.Context, r *kmsg.DeleteACLsRequest) kmsg.Response {
	return &kmsg.DeleteACLsResponse{Results: slices.Repeat([]kmsg.DeleteACLsResponseResult{{ErrorCode: noACLs, ErrorMessage: noACLsText}}, len(r.Filters))}
}
