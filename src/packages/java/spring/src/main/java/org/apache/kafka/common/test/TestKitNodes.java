package org.apache.kafka.common.test;

/** The size of a cluster. Each of its nodes is a broker and a controller. */
public final class TestKitNodes {
    private final int count;

    private TestKitNodes(int count) {
        this.count = count;
    }

    int count() {
        return count;
    }

    /** Collects the size. */
    public static final class Builder {
        private int brokers = 1;

        /** Begins with one node. */
        public Builder() {
        }

        /**
         * {@return this builder}
         *
         * @param combined ignored: clients cannot tell where the controllers run
         */
        public Builder setCombined(boolean combined) {
            return this;
        }

        /**
         * {@return this builder}
         *
         * @param count the number of nodes
         */
        public Builder setNumBrokerNodes(int count) {
            brokers = count;
            return this;
        }

        /**
         * {@return this builder}
         *
         * @param count ignored: Spring asks for as many controllers as brokers
         */
        public Builder setNumControllerNodes(int count) {
            return this;
        }

        /** {@return the size} */
        public TestKitNodes build() {
            return new TestKitNodes(brokers);
        }
    }
}
