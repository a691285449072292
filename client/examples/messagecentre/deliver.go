package main

import (
	"context"
	"errors"
	"log"
	"strings"
	"time"

	"github.com/trunkline/trunkline/client"
)

// policy controls retries. Attempts are unlimited, so a text ends only when it is delivered, is rejected or expires.
var policy = client.JobPolicy{
	Ordered:  true,            // each phone receives its texts in the order in which they were accepted
	Lease:    3 * time.Second, // after this long, other workers take over the texts of a dead process
	MinDelay: 200 * time.Millisecond,
	MaxDelay: time.Minute,

	DeadLetterTopic: deadTopic,
}

// parkedAtMost is how long to wait before retrying a phone that has not been reported back. The process that the
// network would have notified may have died.
const parkedAtMost = 3 * time.Second

// deliver sends the texts of a topic to phones. The handler's result determines what happens to each text.
//
// If a process dies after Send but before its acknowledgement is committed, another process takes over the text and the
// phone receives it again, with the same ID.
func deliver(ctx context.Context, c *client.Client, topic string, phones Network) error {
	w, err := c.Worker(ctx, topic, delivery, client.WithPolicy(policy), client.WithConcurrency(32))
	if err != nil {
		return err
	}
	return w.Run(ctx, func(ctx context.Context, j *client.Job) error {
		if topicOf(string(j.Key)) != topic {
			return w.Forward(abroadTopic, j) // the text keeps its ID and headers, and gets its receipt there
		}
		err := phones.Send(ctx, j.FirstID().String(), string(j.Key), string(j.Value))
		switch {
		case errors.Is(err, errSwitchedOff):
			return client.Park(parkedAtMost, err) // suspend all texts for this phone without occupying a worker
		case errors.Is(err, errNoSuchNumber), errors.Is(err, errBarred):
			return client.Reject(err)
		}
		return err // a non-nil error causes a retry
	})
}

// topicOf returns the topic whose workers deliver to a number. Foreign networks have their own, so that they cannot
// occupy the workers of the home network.
func topicOf(number string) string {
	if strings.HasPrefix(number, "+41") {
		return textsTopic
	}
	return abroadTopic
}

// wake resumes delivery to a phone that is back.
func wake(ctx context.Context, c *client.Client, number string) {
	if err := c.Wake(ctx, topicOf(number), delivery, number); err != nil && ctx.Err() == nil {
		log.Printf("%s is back, and its texts wait: %v", number, err)
	}
}
