package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// partitionSelection holds the partitions that a request asks for, by topic. The nil selection includes all.
type partitionSelection map[string]map[int32]bool

func (s partitionSelection) add(topic string, partitions []int32) {
	if s[topic] == nil {
		s[topic] = map[int32]bool{}
	}
	for _, p := range partitions {
		s[topic][p] = true
	}
}

func (s partitionSelection) has(topic string, p protocol.Partition) bool {
	return s == nil || s[topic][int32(p)]
}

// describeLogDirs reports the data directory as the only log directory.
func (c *conn) describeLogDirs(ctx context.Context, req *kmsg.DescribeLogDirsRequest) *kmsg.DescribeLogDirsResponse {
	resp := req.ResponseKind().(*kmsg.DescribeLogDirsResponse)
	status, err := c.observe(ctx, &wire.Request{ClusterStatus: &wire.ClusterStatusRequest{}})
	var topics []wire.TopicInfo
	if err == nil {
		topics, err = c.visibleTopics(ctx)
	}
	if resp.ErrorCode = errorCode(err); err != nil {
		return resp
	}
	var wanted partitionSelection
	if req.Topics != nil {
		wanted = partitionSelection{}
		for _, t := range req.Topics {
			wanted.add(t.Topic, t.Partitions)
		}
	}
	dir := kmsg.NewDescribeLogDirsResponseDir()
	dir.Dir = c.server.cfg.DataDir
	if s := status.ClusterStatus; s.DiskTotal > 0 {
		dir.TotalBytes, dir.UsableBytes = int64(s.DiskTotal), int64(s.DiskFree)
	}
	for _, t := range topics {
		if wanted != nil && wanted[t.Name] == nil {
			continue
		}
		states, err := c.principal.Do(ctx, &wire.Request{PartitionState: &wire.PartitionStateRequest{Topic: t.ID}})
		if err != nil { // the topic has just been deleted
			continue
		}
		out := kmsg.DescribeLogDirsResponseDirTopic{Topic: t.Name}
		for _, p := range states.PartitionState.Partitions {
			if wanted.has(t.Name, p.Partition) {
				out.Partitions = append(out.Partitions, kmsg.DescribeLogDirsResponseDirTopicPartition{
					Partition: int32(p.Partition), Size: int64(p.Bytes + p.KeyBytes),
				})
			}
		}
		if len(out.Partitions) > 0 {
			dir.Topics = append(dir.Topics, out)
		}
	}
	resp.Dirs = append(resp.Dirs, dir)
	return resp
}
