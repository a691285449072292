package kafkadiff

import (
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// barrierTopic is the topic of awaitMetadata.
const barrierTopic = "barrier"

// awaitMetadata returns once the broker has applied all earlier changes of topics. Kafka applies the controller's log in
// batches, and shows a batch before partitions and coordinators have seen it. A change that is made after another one has
// become visible lies in a later batch, so two changes are needed.
func (s *session) awaitMetadata() {
	const setting = "retention.ms"
	for range 2 {
		s.barriers++
		value := strconv.FormatInt(day+s.barriers, 10)
		if s.barriers == 1 {
			s.ask(s.createRequest(Step{"create", "topic=" + barrierTopic, setting + "=" + value}))
		} else {
			s.ask(s.alterRequest(Step{"alter", "topic=" + barrierTopic, setting + "=" + value}))
		}
		s.until("a change of the metadata", func() bool { return s.readSettings(barrierTopic, setting)[setting] == value })
	}
}

// topicChanged waits for a change, and reads what the model needs to know of the topic.
func (s *session) topicChanged(name string) {
	s.awaitMetadata()
	if t := s.topics[name]; t != nil {
		described := first(s.askMetadata(name, 12).Topics)
		t.id, t.settings = described.TopicID, s.readSettings(name, modelSettings...)
		for len(t.partitions) < len(described.Partitions) {
			t.partitions = append(t.partitions, newPartition())
		}
		s.name(t.id, name)
		for _, p := range t.partitions { // where segments end is no guarantee, so new limits may apply to earlier appends
			t.appended(p, p.latest, s.now)
		}
	}
}

// topicID returns the ID that a client would have cached, or one that no topic has.
func (s *session) topicID(name string) [16]byte {
	if t := s.topics[name]; t != nil {
		return t.id
	}
	return [16]byte{0: 1, 15: name[0]}
}

// createTopic: topic, partitions, replicas, validate, and settings.
func (s *session) createTopic(step Step) {
	name, req := step.Text("topic", "a"), s.createRequest(step)
	resp := s.ask(req).(*kmsg.CreateTopicsResponse)
	if r := first(resp.Topics); r.ErrorCode == 0 && !req.ValidateOnly {
		s.topics[name] = &topic{}
		s.topicChanged(name)
	}
	if req.ValidateOnly && len(resp.Topics) > 0 { // the ID is that of no topic
		resp.Topics[0].TopicID = [16]byte{}
	}
	s.show(resp)
}

func (s *session) createRequest(step Step) *kmsg.CreateTopicsRequest {
	t := kmsg.CreateTopicsRequestTopic{
		Topic:         s.prefix + step.Text("topic", "a"),
		NumPartitions: int32(step.Number("partitions", 1)), ReplicationFactor: int16(step.Number("replicas", 1)),
	}
	for name, value := range configsOf(step) {
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	return &kmsg.CreateTopicsRequest{
		Version: versionOf(step, 7), Topics: []kmsg.CreateTopicsRequestTopic{t}, TimeoutMillis: s.timeout(), ValidateOnly: step.Has("validate"),
	}
}

// growTopic: topic, partitions, validate.
func (s *session) growTopic(step Step) {
	name := step.Text("topic", "a")
	s.show(s.ask(&kmsg.CreatePartitionsRequest{
		Version: versionOf(step, 3), TimeoutMillis: s.timeout(), ValidateOnly: step.Has("validate"),
		Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: s.prefix + name, Count: int32(step.Number("partitions", 2))}},
	}))
	s.topicChanged(name)
}

// deleteTopic: topic, by-id.
func (s *session) deleteTopic(step Step) {
	name := step.Text("topic", "a")
	req := &kmsg.DeleteTopicsRequest{
		Version: versionOf(step, 6), TimeoutMillis: s.timeout(),
		TopicNames: []string{s.prefix + name}, Topics: []kmsg.DeleteTopicsRequestTopic{{Topic: new(s.prefix + name)}},
	}
	if step.Has("by-id") {
		req.Topics[0] = kmsg.DeleteTopicsRequestTopic{TopicID: s.topicID(name)}
	}
	s.show(s.ask(req))
	for _, open := range s.transactions {
		s.orphaned = s.orphaned || open != nil && s.topics[name] != nil && slices.Contains(open.topics, name)
	}
	delete(s.topics, name)
	s.awaitMetadata()
	for group := range s.groups { // Kafka answers this after it has written the deletion of the group's offsets
		s.ask(s.offsetsRequest(Step{"offsets", "group=" + group, "stable"}))
	}
}

// metadata: topic.
func (s *session) metadata(step Step) {
	s.show(s.askMetadata(step.Text("topic", "a"), versionOf(step, 13)))
}

func (s *session) askMetadata(topic string, version int16) *kmsg.MetadataResponse {
	req := &kmsg.MetadataRequest{Version: version, Topics: []kmsg.MetadataRequestTopic{{Topic: new(s.prefix + topic)}}}
	return s.ask(req).(*kmsg.MetadataResponse)
}

// alterSettings: topic, validate, and settings, whose values may also be "default", "append:x" and "subtract:x".
func (s *session) alterSettings(step Step) {
	s.show(s.ask(s.alterRequest(step)))
	s.topicChanged(step.Text("topic", "a"))
}

func (s *session) alterRequest(step Step) *kmsg.IncrementalAlterConfigsRequest {
	r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: s.prefix + step.Text("topic", "a")}
	for name, value := range configsOf(step) {
		c := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: &value}
		switch op, element, _ := strings.Cut(value, ":"); op {
		case "default":
			c.Op, c.Value = kmsg.IncrementalAlterConfigOpDelete, nil
		case "append":
			c.Op, c.Value = kmsg.IncrementalAlterConfigOpAppend, &element
		case "subtract":
			c.Op, c.Value = kmsg.IncrementalAlterConfigOpSubtract, &element
		}
		r.Configs = append(r.Configs, c)
	}
	return &kmsg.IncrementalAlterConfigsRequest{
		Version: versionOf(step, 1), ValidateOnly: step.Has("validate"), Resources: []kmsg.IncrementalAlterConfigsRequestResource{r},
	}
}

// replaceSettings sends the older AlterConfigs: topic, validate, and settings.
func (s *session) replaceSettings(step Step) {
	topic := step.Text("topic", "a")
	r := kmsg.AlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: s.prefix + topic}
	for name, value := range configsOf(step) {
		r.Configs = append(r.Configs, kmsg.AlterConfigsRequestResourceConfig{Name: name, Value: &value})
	}
	s.show(s.ask(&kmsg.AlterConfigsRequest{
		Version: versionOf(step, 2), ValidateOnly: step.Has("validate"), Resources: []kmsg.AlterConfigsRequestResource{r},
	}))
	s.topicChanged(topic)
}

// describeSettings: topic.
func (s *session) describeSettings(step Step) {
	s.show(s.askSettings(step.Text("topic", "a"), versionOf(step, 4), nil))
}

func (s *session) askSettings(topic string, version int16, names []string) *kmsg.DescribeConfigsResponse {
	r := kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: s.prefix + topic, ConfigNames: names}
	req := &kmsg.DescribeConfigsRequest{Version: version, Resources: []kmsg.DescribeConfigsRequestResource{r}}
	return s.ask(req).(*kmsg.DescribeConfigsResponse)
}

func (s *session) readSettings(topic string, names ...string) settings {
	values := settings{}
	for _, c := range first(s.askSettings(topic, 4, names).Resources).Configs {
		if c.Value != nil {
			values[c.Name] = *c.Value
		}
	}
	return values
}
