// Package drivers lists the message systems that the bench can measure.
package drivers

import (
	"github.com/trunkline/trunkline/bench/driver"
	"github.com/trunkline/trunkline/bench/driver/etcd"
	"github.com/trunkline/trunkline/bench/driver/floor"
	"github.com/trunkline/trunkline/bench/driver/jetstream"
	"github.com/trunkline/trunkline/bench/driver/kafka"
	"github.com/trunkline/trunkline/bench/driver/mosquitto"
	"github.com/trunkline/trunkline/bench/driver/planted"
	"github.com/trunkline/trunkline/bench/driver/rabbitmq"
	"github.com/trunkline/trunkline/bench/driver/trunkline"
)

// All returns every driver. The last two are no message systems: one does only the unavoidable work, and the other breaks
// promises on purpose, to show that the checks see it.
func All() []driver.Driver {
	return []driver.Driver{
		trunkline.Driver{}, jetstream.Driver{}, kafka.Driver{}, rabbitmq.Driver{}, etcd.Driver{}, mosquitto.Driver{}, floor.Driver{}, planted.Driver{},
	}
}

// Parse calls [driver.Parse] with all drivers.
func Parse(spec string) ([]driver.Selection, error) { return driver.Parse(spec, All()...) }

// ParseAll calls [Parse] for each spec and concatenates the results.
func ParseAll(specs []string) (all []driver.Selection, err error) {
	for _, spec := range specs {
		found, err := Parse(spec)
		if err != nil {
			return nil, err
		}
		all = append(all, found...)
	}
	return all, nil
}
